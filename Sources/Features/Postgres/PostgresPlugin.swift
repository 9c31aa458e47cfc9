internal import Core
public import EdgeKit
internal import ShardAPI

/// Publishes what transactions of a PostgreSQL database have passed to `tidings.publish`.
public struct PostgresPlugin: Plugin {
  private static let file = Option(
    "postgres-file", "FILE", .text, default: "none",
    "file with the URL of a PostgreSQL database whose committed messages are published")
  private static let topics = Option(
    "postgres-topics", "FILTER,…", .list, default: "none", "the topics to which that database may publish"
  ) { text throws(TextParseError) in
    let areFilters = text.split(separator: ",").allSatisfy { (try? Filter(String($0))) != nil }
    guard areFilters else { throw TextParseError("write topic filters: orders/#,chat/#") }
  }
  public static let options = [file, topics]
  public static let optionsTitle = "PostgreSQL"

  private let urlFile: String?
  private let filters: [Filter]

  public init(_ values: OptionValues) {
    urlFile = values.text(Self.file)
    filters = (values.list(Self.topics) ?? []).compactMap { try? Filter($0) }
  }

  public func install(in registry: Registry) {
    guard let urlFile else { return }
    let transport = registry.transport("postgres")
    // A node needs only one.
    let relay = registry.edge.id.value == 0 ? registry.add(Relay(registry, transport, urlFile: urlFile, filters)) : nil
    if let relay {
      registry.statusChanged.append(relay.startIfNeeded)
      registry.shardSplit.append { _, _ in relay.shardSplit() }
    }
    registry.reports.append { Self.report(relay, into: &$0) }
  }

  private static func report(_ relay: Relay?, into report: inout PluginReport) {
    let (waiting, refused) = relay?.counts ?? (0, 0)
    let lag = relay?.lagMilliseconds ?? 0
    report.count(
      "tidings_postgres_up", "Whether the messages from PostgreSQL are being published.", relay?.isUp == true ? 1 : 0)
    report.count("tidings_postgres_lag_seconds", "Age of the oldest row that is not published yet.", lag / 1000)
    report.count("tidings_postgres_waiting_rows", "Committed rows that are not in the log yet.", waiting)
    report.count("tidings_postgres_refused_rows", "Rows in the table tidings.failures.", refused)
    report.count("tidings_postgres_published_total", "Rows that this node has stored.", relay?.publishedCount ?? 0)
    guard let relay else { return }
    let advice = refused > 0 ? " (see the table tidings.failures)" : ""
    let state = relay.problem.map { "is not read: \($0)" } ?? "is read"
    if relay.needsOperator {
      report.problems.append("this node cannot publish the messages from PostgreSQL")
    }
    report.notices.append(
      "PostgreSQL \(state); lag: \(lag) ms, waiting rows: \(waiting), refused rows: \(refused)\(advice)")
  }
}
