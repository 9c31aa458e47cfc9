import Configuration
import Core
import Disks
import JSON
import Linux
import Terminal

/// `tidings rebuild`: discards a diverged replica, so that the broker copies the shard from the others.
enum RebuildCommand {
  static let description = CommandDescription(
    name: "tidings rebuild", synopsis: "--data DIR --shard N",
    summary:
      "Discard a replica that has diverged. When the broker starts again, it copies the shard from the other brokers.",
    options: [
      OptionDescription("data", "DIR", "the broker's data directory; stop the broker first"),
      OptionDescription("shard", "N", "the shard that 'tidings status' reports as diverged"),
      Output.option,
    ],
    notes: [
      "The command changes nothing unless the shard has diverged. The messages that only this broker has are deleted when it reaches the others: "
        + "if you need them, run 'tidings export' first."
    ],
    examples: ["tidings rebuild --data /var/lib/tidings --shard 9"])

  static func run(_ arguments: Arguments) throws -> Int32 {
    guard let path = arguments.text("data"), let number = try arguments.number("shard", in: 0...Int(UInt16.max)) else {
      throw UsageError("--data or --shard is missing", hint: "add --data DIR --shard N")
    }
    let shard = ShardID(number)
    let directory = try OfflineDirectory(path: path, in: LinuxFiles())
    guard try directory.shards().contains(shard), try directory.scheduleRebuild(shard) else {
      Console.show(
        problem: "shard \(shard) in \(path) has not diverged: nothing was changed",
        hint: "'tidings status' names the broker and the shard that have diverged")
      return ExitCode.failed
    }
    return Output.done("when this broker starts, it copies shard \(shard) from the other brokers", arguments) {
      $0.member("shard", number)
    }
  }
}
