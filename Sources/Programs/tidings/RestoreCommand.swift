import Core
import Disks
import Linux
import Node
import Terminal

/// `tidings restore`: makes a backup the data of a new cluster.
enum RestoreCommand {
  private static let description = CommandDescription(
    name: "tidings restore", synopsis: "--data DIR [--id ID]",
    summary: "Prepare a backup of a data directory for its start: give it a new cluster ID, and print that ID.",
    options: [
      OptionDescription("data", "DIR", "the unpacked backup"),
      OptionDescription("id", "ID", default: "a random one", "for the other brokers of a cluster: the ID that was printed for the first one"),
    ],
    notes: [
      "A restored node uses the positions of the lost messages again. With the new ID, subscribers that return with an older cursor get a gap, "
        + "instead of missing messages without notice."
    ],
    examples: ["tidings restore --data /var/lib/tidings", "tidings restore --data broker-2 --id 0123456789ab"])

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    guard let path = arguments.text("data") else { throw UsageError("--data is missing", hint: "add --data DIR") }
    var cluster = ClusterID(UInt64.random(in: 1...UInt64.max))
    if let text = arguments.text("id") {
      guard let given = ClusterID(text) else {
        throw UsageError("--id cannot be '\(text)'", hint: "use the twelve hexadecimal digits that were printed for the first broker")
      }
      cluster = given
    }
    try RestoredDirectory.assign(cluster, toDirectoryAt: path, in: LinuxFiles())
    Console.print("\(cluster)\n")
    return ExitCode.ok
  }
}
