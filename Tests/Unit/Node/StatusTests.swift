import Core
import Placement
import Testing

@testable import Edge
@testable import Node

@Suite("Cluster status") struct StatusTests {
  private func histogram(_ milliseconds: [Int64]) -> LatencyHistogram {
    var histogram = LatencyHistogram()
    for value in milliseconds { histogram.record(value) }
    return histogram
  }

  @Test("Latencies cover the last half minute, starting with the first message; older ones are left out")
  func window() {
    var now = Instant.zero + .seconds(1)
    var window = LatencyWindow(at: now, transports: 1)
    var all = histogram(Array(repeating: 900, count: 100))
    func median() -> Int64? { window.recent(of: [all])[0].percentile(0.5) }
    #expect(median() == 1000, "of the first second")
    for _ in 0..<24 {
      now = now + .seconds(1)
      window.sample([all], at: now)
      all.record(3)
      #expect(median() == 1000)
    }
    for second in 25..<60 {
      now = now + .seconds(1)
      window.sample([all], at: now)
      all.record(3)
      let recent = window.recent(of: [all])[0]
      #expect(second < 31 || recent.percentile(0.99) == 5, "in second \(second)")
      #expect(second < 31 || (25...31).contains(recent.total))
    }
    for _ in 0..<31 {
      now = now + .seconds(1)
      window.sample([all], at: now)
    }
    #expect(median() == nil, "without deliveries there is no latency")
  }

  @Test(
    "The report of a node says its name and whether it is a broker, so that commands find a node that has just joined")
  func descriptions() {
    func description(_ json: String) -> String? {
      NodeReport(node: NodeID(7), json: Bytes(json)).description.map { "\($0.name) \($0.isBroker)" }
    }
    #expect(description(#"{"id":"7","name":"d","role":"all"}"#) == "d true")
    #expect(description(#"{"id":"7","name":"e","role":"edge"}"#) == "e false")
    #expect(description("{}") == nil)
  }

  private func report(of latencies: LatencyTable) -> NodeReport {
    var report = NodeReport(node: NodeID(7), json: Bytes("{}"))
    report.behind = 12
    report.latencies = latencies
    report.problems = ["reason"]
    return report
  }

  private func encode(_ report: NodeReport) -> [UInt8] {
    var buffer = ByteBuffer()
    report.encode(age: .zero, into: &buffer)
    return buffer.freeze().withUnsafeBytes { [UInt8]($0) }
  }

  private var table: LatencyTable {
    LatencyTable([
      ("http", LatencyHistogram()), ("sse", histogram([1, 1, 40])), ("websocket", histogram([7])),
      ("sse", histogram([2])),
    ])
  }

  @Test("The numbers of slow subscribers and the latencies reach other nodes unchanged")
  func latenciesOfOthers() throws {
    var sent = report(of: table)
    sent.totals = [("clients", 13)]
    sent.retained = 14
    var reader = NodeReportDecoder(Bytes(encode(sent)))
    let read = try #require(reader.next()?.0)
    #expect(read.behind == 12 && read.totals.map { "\($0.name) \($0.value)" } == ["clients 13"] && read.retained == 14)
    #expect(read.latencies.byTransport.map(\.histogram.counts) == table.byTransport.map(\.histogram.counts))
    #expect(read.latencies.byTransport.map { "\($0.name) \($0.histogram.total)" } == ["sse 4", "websocket 1"])
  }

  @Test("A report of a newer node, with more fields, can be decoded, and one that lacks fields cannot")
  func otherVersions() throws {
    func relabelled(_ bytes: [UInt8]) -> [UInt8] {
      var bytes = bytes
      withUnsafeBytes(of: UInt32(bytes.count).littleEndian) { bytes.replaceSubrange(0..<4, with: $0) }
      return bytes
    }
    let plain = encode(report(of: LatencyTable()))
    let newer = relabelled(Array(encode(report(of: table)).dropLast()) + [200, 1, 0, 0, 0, 5, 0])
    var reader = NodeReportDecoder(Bytes(newer + plain))
    let read = [reader.next(), reader.next()].map { $0?.0 }
    #expect(read.map { $0?.problems } == [["reason"], ["reason"]])
    #expect(read.map { $0?.behind } == [12, 12])
    for cut in 1..<9 {
      var reader = NodeReportDecoder(Bytes(relabelled(Array(plain.dropLast(cut)))))
      #expect(reader.next() == nil, "cut by \(cut)")
    }
  }

  @Test("A message with a very old stamp cannot overflow the sum of latencies")
  func oldStamp() {
    var histogram = LatencyHistogram()
    histogram.record(from: WallTime(milliseconds: -(1 << 60)), to: WallTime(milliseconds: 0), times: 100)
    #expect(histogram.sum == 100 * 24 * 3600 * 1000)
  }

  @Test("Buckets that only another version knows do not change the known ones")
  func unknownBuckets() {
    #expect(LatencyHistogram(counts: [1, 2, 3] + [UInt32](repeating: .max, count: 40)).counts.prefix(3) == [1, 2, 3])
  }

  @Test("A new leader or problem is sent immediately; changed numbers are not")
  func immediateChanges() {
    func shard(_ id: Int, leads: Bool, committed: UInt64 = 1) -> NodeReport.Shard {
      NodeReport.Shard(id: ShardID(id), isLeader: leads, term: 1, committed: committed, topics: 0, json: Bytes())
    }
    func isNews(_ change: (inout NodeReport) -> Void) -> Bool {
      var reports = PeerReports()
      var report = NodeReport(node: NodeID(1), json: Bytes())
      report.shards = [shard(0, leads: true), shard(1, leads: false)]
      let now = Instant.zero + .seconds(9)
      let isFirst = reports.store(Bytes(encode(report)), at: now)
      #expect(isFirst, "a new node")
      change(&report)
      return reports.store(Bytes(encode(report)), at: now + .seconds(1))
    }
    #expect(!isNews { _ in })
    #expect(!isNews { $0.published = 9 })
    #expect(!isNews { $0.shards[0].committed = 9 })
    #expect(isNews { $0.shards[1].isLeader = true })
    #expect(isNews { $0.shards[0].condition = .full })
    #expect(isNews { $0.shards[0].lacksReplica = true })
    #expect(isNews { _ = $0.shards.removeLast() })
    #expect(isNews { $0.problems = ["the disk is full"] })
  }

  @Test("Changes at the same time cause one update, and later changes are sent after a pause")
  func updateInterval() {
    let now = Instant.zero + .seconds(10)
    var notifier = StatusNotifier(at: now)
    let due = [(0, 1000), (3, 1000), (4, 1050), (4, 1250), (4, 2000)].map {
      notifier.beginUpdateIfDue(changeCount: $0, at: now + .milliseconds($1))
    }
    #expect(due == [false, true, false, true, false])
    let finished = [notifier.finishUpdate(), notifier.finishUpdate()]
    #expect(finished == [true, false])
    let pushes = [
      notifier.hasNewPush(pushCount: 0), notifier.hasNewPush(pushCount: 1), notifier.hasNewPush(pushCount: 1),
    ]
    #expect(pushes == [false, true, false])
  }
}
