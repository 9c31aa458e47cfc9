import Commands
import Configuration
import Glibc
import Linux
import Node

// Nobody should measure or ship the quick build by mistake.
#if QUICK_BUILD
private let version = TidingsNode.version + " (quick build)"
#else
private let version = TidingsNode.version
#endif

private let commands = CommandTable(
  version: version,
  node: [
    Command(ServeOption.command, "", "run a node", ServeCommand.run),
    Command(
      description: CheckConfigCommand.description, synopsis: "", summary: "check a node's configuration",
      run: CheckConfigCommand.run),
  ],
  access: [
    Command(TokenCommand.description, "--user NAME", "create a token for a client", TokenCommand.run),
    Command(
      AccessCommand.description, "explain", "explain who may do what", words: ["explain", "convert", "open"],
      AccessCommand.run),
  ])

CrashReport.install(version: version)

// Other threads may still be running. `exit` would let OpenSSL free what they use. No output waits in the buffers of
// the C library.
_exit(commands.run(Array(CommandLine.arguments.dropFirst())))
