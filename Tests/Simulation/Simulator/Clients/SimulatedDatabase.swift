internal import Core
internal import EdgeKit
internal import JSON
internal import Node
internal import ShardAPI

/// A PostgreSQL database with the schema of Tidings, its application, and a page that loads its data again and again.
///
/// Transactions overlap, and some are rolled back. The database is away for a while, loses answers, and in a crash forgets
/// the last rounds of the nodes. Each committed row must be in the log once and in order, and the page must get exactly the
/// rows that its snapshot lacks.
final class SimulatedDatabase {
  static let urlFile = "/etc/database.url"
  private static let source = 7
  private static let topics = 4

  /// The number of a row is also that of its transaction.
  private struct Row {
    let topic: Int
    var isCommitted = false
    var position: Position?
  }

  /// What the rounds of the nodes change.
  private struct Progress {
    var round = 0
    var cursor: String?
    var deleted: Set<Int> = []
  }

  /// The first one is not used.
  private var rows = [Row(topic: 0)]
  private var open: [Int] = []
  private var progress = Progress()
  private var durable = Progress()
  private var lastStored = [Int](repeating: 0, count: topics)
  private var awayUntil = Instant.zero
  private var random: SeededGenerator
  /// The rows that the page has, and where it continues.
  private var page: (rows: Set<Int>, cursor: String)?
  private var isPolling = false

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x7067) }

  private var waiting: [Int] { rows.indices.filter { rows[$0].isCommitted && !progress.deleted.contains($0) } }

  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(random.below(200))) { self.performNextAction(cluster) }
    if !isPolling { poll(cluster) }
    guard !cluster.isHealing else { return }
    guard random.below(100) > 0 else {
      cluster.log("the database crashes")
      (progress, awayUntil) = (durable, cluster.now + .milliseconds(random.below(3000)))
      return
    }
    // The lock on the application's own row lets the transactions of a topic follow each other.
    let topic = random.below(Self.topics)
    guard cluster.now >= awayUntil, !open.contains(where: { rows[$0].topic == topic }) else { return }
    let number = rows.count
    rows.append(Row(topic: topic))
    open.append(number)
    cluster.after(.milliseconds(random.below(10) == 0 ? random.below(2000) : random.below(30))) { [self] in
      open.removeAll { $0 == number }
      rows[number].isCommitted = random.below(8) > 0
      if random.below(3) == 0 { durable = progress }
    }
  }

  // MARK: The nodes

  func relay(_ request: Bytes, _ cluster: SimulatedCluster) throws(Problem) -> Bytes {
    guard cluster.now >= awayUntil || cluster.isHealing else { throw Problem(.unavailable, "connection refused") }
    guard let json = try? JSONValue(parsing: request.bytes) else { preconditionFailure("the request is not JSON") }
    if let round = json["round"]?.integer {
      guard round == progress.round, json["from"]?.string == progress.cursor else { return Bytes("null") }
      let stored = json["stored"]?.array ?? []
      for message in stored {
        let number = DatabaseSnapshot.Stamp(Bytes(message["stamp"]?.string ?? "")).map { Int($0.row) } ?? 0
        if rows[number].position == nil { cluster.fail("a node deletes row \(number), which is not in the log") }
        if !progress.deleted.insert(number).inserted {
          cluster.fail("a node takes row \(number) for one that was lost")
        }
      }
      if let refused = json["refused"]?.array?.first {
        cluster.fail("a row was refused: \(refused["reason"]?.string ?? "")")
      }
      (progress.round, progress.cursor) = (round + 1, json["cursor"]?.string)
      if stored.isEmpty { durable = progress }
    }
    if cluster.injectsFaults, random.below(50) == 0 { throw Problem(.unavailable, "the server closed the connection") }
    if json["round"] != nil { return Bytes("true") }
    let waiting = waiting
    return Bytes.object { json in
      json.member("source", Self.source)
      json.member("round", progress.round)
      json.member("cursor", orNull: progress.cursor)
      json.member("more", waiting.count > 8)
      json.member("lag", 0)
      json.array("rows") { json in
        for number in waiting.prefix(8) {
          let stamp = "\(Self.source)-\(number)-\(number)-1"
          json.member(nil, json: Bytes(#"["\#(stamp)","db/\#(rows[number].topic)",null,"\#(number)",false,null]"#))
        }
      }
    }
  }

  /// Takes the messages of its topics, when they are committed for the first time.
  func check(_ record: RecordView, at position: Position) -> CheckError? {
    let number = Int(String(decoding: record.payload, as: UTF8.self)) ?? 0
    guard rows[number].isCommitted else { return CheckError("row \(number) is in the log, but was not committed") }
    if let first = rows[number].position {
      return CheckError("row \(number) is in the log at \(first) and at \(position)")
    }
    rows[number].position = position
    let topic = rows[number].topic
    let earlier = (min(exchange(&lastStored[topic], with: number), number)..<number).dropFirst()
    guard let skipped = earlier.first(where: { rows[$0].isCommitted && rows[$0].topic == topic }) else { return nil }
    return CheckError("row \(number) is in the log before row \(skipped) of the same topic")
  }

  // MARK: The page

  private func load() {
    guard let stored = progress.cursor else { return }
    let seen = waiting.last.map {
      "~db-\(Self.source)-\($0)-\(rows.count)" + open.map { "-\(rows.count - $0)" }.joined()
    }
    page = (Set(rows.indices.filter { rows[$0].isCommitted }), stored + (seen ?? ""))
  }

  private func poll(_ cluster: SimulatedCluster) {
    if page == nil || (!cluster.isHealing && random.below(4) == 0) { load() }
    guard let cursor = page?.cursor, let node = cluster.randomEdge else { return }
    isPolling = true
    cluster.request("GET", "/v1/events?topic=db/%23&limit=5&wait=1&cursor=\(cursor)", to: node) {
      [self] response throws(CheckError) in
      isPolling = false
      cluster.log("the page of the database has polled \(node.name) with \(cursor): status \(response?.status ?? 0)")
      guard let response, response.status == 200 else { return }
      let members = try ReceivedJSON.members(of: response.body)
      guard members["gap"] == nil else { return page = nil }
      let events = try ReceivedJSON.elements(of: members["events"] ?? "")
      for event in events {
        let number = Int(try ReceivedJSON.members(of: event)["data"] ?? "") ?? 0
        let topic = rows[number].topic
        guard page?.rows.insert(number).inserted == true else {
          throw CheckError("the page has got row \(number) twice")
        }
        if let missing = (0..<number).first(where: { lacks($0) && rows[$0].topic == topic }) {
          throw CheckError("the page has got row \(number), but lacks row \(missing)")
        }
      }
      page?.cursor = members["cursor"] ?? ""
      poll(cluster)
    }
  }

  private func lacks(_ number: Int) -> Bool { rows[number].isCommitted && page?.rows.contains(number) != true }

  var recoveryProblem: String? {
    waiting.first.map { "row \($0) still waits in the database" }
      ?? rows.indices.first(where: lacks).map { "the page lacks row \($0) of the database" }
  }
}

final class SimulatedDatabaseConnection: DatabaseConnection {
  private let process: SimulatedProcess

  init(_ process: SimulatedProcess) { self.process = process }

  func run(_ statement: String, with parameter: Bytes) throws(Problem) -> Bytes {
    guard process.isAlive, let database = process.cluster.database else {
      throw Problem(.unavailable, "no route to host")
    }
    return try database.relay(parameter, process.cluster)
  }
}
