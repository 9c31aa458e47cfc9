import Configuration
import Glibc
import Terminal

let help = """
  The tools for work on Tidings itself.

  Usage: tidings-lab COMMAND [OPTION…]

    tidings-lab bench SCENARIO  measure performance: fanout, publish, idle, storm
    tidings-lab sim --seed N    test simulated clusters with injected failures
    tidings-lab scale           measure a large simulated cluster

  'tidings-lab COMMAND --help' shows the options of a command.

  """

do {
  let words = Array(CommandLine.arguments.dropFirst(2))
  switch CommandLine.arguments.dropFirst().first {
  case "bench": _exit(try BenchCommand.run(words))
  case "sim": _exit(try SimCommand.run(words))
  case "scale": _exit(try ScaleCommand.run(words))
  case "--help", "-h", "help": Console.print(help)
  case let other:
    throw UsageError(
      other.map { "unknown command '\($0)'" } ?? "no command given",
      hint: "run 'tidings-lab --help' to see all commands")
  }
} catch let error as UsageError {
  Console.show(problem: error.problem, hint: error.hint)
  _exit(ExitCode.usage)
} catch {
  Console.show(problem: "\(error)", hint: "")
  _exit(ExitCode.failed)
}
