internal import Core
internal import EdgeKit
internal import JSON

/// The JSON protocol of the SQL function `tidings.relay` in schema.sql. One call either stores the outcome of the last
/// round, or returns the next rows to publish.
enum Exchange {
  static let statement = "SELECT tidings.relay($1)"
  /// The version of the schema.
  static let version = 2

  /// Extracts the database's ID from the source of a stamp: the low 40 bits. The higher bits hold the epoch.
  static func database(of source: UInt64) -> UInt64 { source & ((1 << 40) - 1) }

  /// The row of `tidings.position`. It is updated by compare-and-swap: a relay must present the current value.
  struct Position {
    let round: Int
    /// Nil until a node has connected.
    let cursor: String?
  }

  /// What a round has done. The database deletes these rows and stores the cursor in one transaction.
  struct Outcome {
    struct Message {
      let stamp: Bytes
      let topic: Bytes
      let isRetained: Bool
    }

    let position: Position
    let cursor: Cursor
    let stored: [Message]
    let refused: [(stamp: Bytes, reason: String)]
    /// The entries of `Reply.gaps` that have been marked in the log.
    var markedGaps: [String] = []
    /// Whether messages after the old cursor are gone from the log, so that they cannot be compared with the database.
    /// This is set only while `Reply.uncheckedRun` is.
    var hasMissedMessages = false
    /// `Reply.uncheckedRun`, if the round has read the log to its end.
    var checkedRun: String?

    var changesDatabase: Bool {
      !stored.isEmpty || !refused.isEmpty || checkedRun != nil || cursor.description != position.cursor
    }
  }

  struct Row {
    let stamp: Bytes
    let topic: Bytes
    let type: Bytes
    /// JSON, or empty for a message without data. A retained row without data clears the topic's retained message.
    let data: Bytes
    let isRetained: Bool
    let properties: [(name: Bytes, value: Bytes)]
  }

  enum Response {
    case rows(Reply)
    case stored
    /// Another node has stored its round first.
    case overtaken
    /// The call timed out waiting for a lock. The lag is nil if the rows cannot be read either, and 0 if no row is
    /// waiting.
    case blocked(reason: String, lagMilliseconds: Int?)
  }

  struct Reply {
    let source: UInt64
    let position: Position
    /// In the order of the calls that have published them.
    let rows: [Row]
    /// Whether further rows did not fit.
    let hasMore: Bool
    /// The age of the first row.
    let lagMilliseconds: Int
    /// Only if the request has asked for them.
    let counts: (waiting: Int, refused: Int)?
    /// The topics whose subscribers must reload their data, because no message can bring them up to date. An entry that
    /// begins with `#` stands for all topics.
    var gaps: [String]
    /// Set if the server has started or changed since a node last compared the database with the log.
    let uncheckedRun: String?
  }

  /// Builds the call's argument. With an outcome, the call stores it; without one, the call fetches rows.
  static func request(storing outcome: Outcome?, cluster: ClusterID, maximumMessage: Int, wantsCounts: Bool) -> Bytes {
    Bytes.object { json in
      json.member("version", version)
      json.member("cluster", cluster.description)
      json.member("maxMessage", maximumMessage)
      json.member("count", wantsCounts)
      guard let outcome else { return }
      json.member("round", outcome.position.round)
      json.member("from", orNull: outcome.position.cursor)
      json.member("cursor", outcome.cursor.description)
      json.member("missed", outcome.hasMissedMessages)
      json.member("checked", orNull: outcome.checkedRun)
      json.array("gaps") { json in
        for topic in outcome.markedGaps { json.member(nil, topic) }
      }
      json.array("stored") { json in
        for message in outcome.stored {
          json.object {
            $0.member("stamp", text: message.stamp)
            $0.member("topic", text: message.topic)
            $0.member("retain", message.isRetained)
          }
        }
      }
      json.array("refused") { json in
        for row in outcome.refused {
          json.object {
            $0.member("stamp", text: row.stamp)
            $0.member("reason", row.reason)
          }
        }
      }
    }
  }

  private static var invalid: Problem { Problem(.notFound, "tidings.relay has returned something unexpected") }

  static func response(_ text: Bytes) throws(Problem) -> Response {
    guard let json = try? JSONValue(parsing: text.bytes) else { throw invalid }
    if json.isNull { return .overtaken }
    if json.boolean == true { return .stored }
    if let reason = json["blocked"]?.string { return .blocked(reason: reason, lagMilliseconds: lag(in: json)) }
    return .rows(try reply(json))
  }

  private static func lag(in json: JSONValue) -> Int? { json["lag"]?.integer.map { max($0, 0) } }

  private static func reply(_ json: JSONValue) throws(Problem) -> Reply {
    guard let source = json["source"]?.integer.flatMap({ UInt64(exactly: $0) }), let round = json["round"]?.integer,
      let list = json["rows"]?.array, let hasMore = json["more"]?.boolean, let lag = lag(in: json)
    else { throw invalid }
    var rows: [Row] = []
    for row in list {
      guard let fields = row.array, fields.count == 6, let stamp = fields[0].string, let topic = fields[1].string else {
        throw invalid
      }
      // Properties are a list of pairs instead of an object, because names that differ for the database can be equal as
      // Swift strings.
      let properties = fields[5].array?.map { pair in
        (name: Bytes(pair.array?.first?.string ?? ""), value: Bytes(pair.array?.last?.string ?? ""))
      }
      rows.append(
        Row(
          stamp: Bytes(stamp), topic: Bytes(topic), type: Bytes(fields[2].string ?? ""),
          data: Bytes(fields[3].string ?? ""),
          isRetained: fields[4].boolean == true, properties: properties ?? []))
    }
    return Reply(
      source: source, position: Position(round: round, cursor: json["cursor"]?.string), rows: rows, hasMore: hasMore,
      lagMilliseconds: lag,
      counts: json["waiting"]?.integer.map { (waiting: $0, refused: json["refused"]?.integer ?? 0) },
      gaps: json["gaps"]?.array?.compactMap(\.string) ?? [], uncheckedRun: json["unchecked"]?.string)
  }
}
