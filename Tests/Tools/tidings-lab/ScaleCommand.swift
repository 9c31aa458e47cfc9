import Configuration
import Core
import Terminal
import Simulator

/// `tidings-lab scale`: measures a simulated cluster that is larger than the machines at hand.
enum ScaleCommand {
  private static let description = CommandDescription(
    name: "tidings-lab scale", synopsis: "[OPTION…]",
    summary: "Simulate a large cluster, and print what its nodes send to each other and how quickly it recovers.",
    options: [
      OptionDescription("brokers", "COUNT", default: "3", "number of brokers"),
      OptionDescription("edges", "COUNT", default: "10", "number of edges"),
      OptionDescription("shards", "COUNT", default: "16", "number of shards"),
    ], examples: ["tidings-lab scale --brokers 10 --edges 300 --shards 64"])

  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: description)
    if arguments.has("help") {
      Console.print(description.helpText)
      return ExitCode.ok
    }
    let report = try ScaleReport(
      brokers: arguments.number("brokers", in: 3...255) ?? 3, edges: arguments.number("edges", in: 1...2000) ?? 10,
      shards: arguments.number("shards", in: 1...Cursor.maximumPositions) ?? 16)
    func text(_ traffic: Traffic) -> String {
      "\(traffic.linkBytes) bytes/s on links, \(traffic.gossipBytes) by gossip"
    }
    Console.print(
      """
      all nodes listed    \(report.forming.milliseconds) ms after the start
      a broker sends      \(text(report.broker))
      an edge sends       \(text(report.edge))
      publishing resumes  \(report.failover.milliseconds) ms after a leader lost power
      listed as dead      \(report.detection.milliseconds) ms after it

      """)
    return ExitCode.ok
  }
}
