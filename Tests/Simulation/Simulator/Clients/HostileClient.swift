internal import Core

/// Sends requests with numbers, lists and names at and beyond every limit. It expects no particular answer: the nodes
/// must go on, start again, and keep their promises to all other clients.
struct HostileClient {
  private static let numbers = [
    "-1", "0", "1", "255", "256", "257", "1000", "1001", "1024", "1025", "65535", "65536", "2147483648", "4294967296",
    "10000000000", "9223372036854775807", "9223372036854775808", "18446744073709551615", "18446744073709551616",
    "1e309", "",
  ]
  private static let counts = [0, 1, 2, 127, 128, 255, 256, 257, 600, 1023, 1024, 1025]

  var random: SeededGenerator

  private mutating func pick(_ choices: [String]) -> String { choices[random.below(choices.count)] }
  private mutating func number() -> String { pick(Self.numbers) }
  private mutating func count() -> Int { Self.counts[random.below(Self.counts.count)] }
  private mutating func text() -> String { String(repeating: "x", count: count()) }
  /// The other clients neither subscribe to these topics nor expect anything of them.
  private mutating func topic() -> String { "h/" + (random.below(8) == 0 ? text() : "\(random.below(3))") }

  private mutating func cursor(_ cluster: SimulatedCluster) -> String {
    var cursor = Cursor(cluster: cluster.id ?? ClusterID(0))
    let first = random.below(2) * count()
    let offset = Offset(UInt64(number()) ?? 1)
    for shard in first..<first + min(count(), Cursor.maximumPositions) {
      cursor.advance(to: Position(ShardID(shard), offset))
    }
    return "\(cursor)"
  }

  private mutating func nextRequest(_ cluster: SimulatedCluster) -> (
    method: String, target: String, headers: [String], body: String
  ) {
    let consumer = "hostile-\(random.below(3))"
    let plain = "Content-Type: text/plain"
    switch random.below(14) {
    case 0:
      return (
        "GET",
        "/v1/events?consumer=\(consumer)-\(random.below(50))&"
          + (0..<count()).map { "topic=h/\($0)" }.joined(separator: "&"), [], ""
      )
    case 1:
      return (
        "GET", "/v1/events?consumer=\(consumer)&topic=\(topic())&limit=\(number())&wait=\(number())&ack=explicit", [],
        ""
      )
    case 2:
      return (
        "POST", "/v1/consumers/\(consumer)/ack", [],
        "{\"cursor\":\"\(cursor(cluster))\",\"reset\":\(pick(["true", "false"]))}"
      )
    case 3:
      return (
        "GET",
        "/v1/events?topic=\(topic())&" + pick(["cursor=\(cursor(cluster))", "since=\(number())s", "last=\(number())"]),
        [], ""
      )
    case 4:
      return ("GET", "/v1/history?topic=\(topic())&limit=\(number())&before=\(random.below(4)).\(number())", [], "")
    case 5:
      let header = pick([
        "Tidings-TTL: \(number())ms", "If-Match: \(number())", "Idempotency-Key: \(text())", "Tidings-Event: \(text())",
        "Tidings-Close: true", "Tidings-Split: lines",
      ])
      return (
        pick(["POST", "PUT", "DELETE"]), "/v1/topics/\(topic())", [header],
        String(repeating: pick(["x", "\n"]), count: count())
      )
    case 6:
      let header = pick([
        "Stream-TTL: \(number())", "Stream-Expires-At: \(number())-01-01T00:00:00Z",
        "Stream-Forked-From: /v1/streams/\(topic())", "Stream-Closed: true",
      ])
      return (
        "PUT", "/v1/streams/\(topic())",
        [plain, header] + (random.below(3) == 0 ? ["Stream-Fork-Sub-Offset: \(number())"] : []), text()
      )
    case 7:
      let producer = [
        "Producer-Id: \(text())", "Producer-Epoch: \(number())", "Producer-Seq: \(number())", "Stream-Seq: \(text())",
      ]
      return (
        "POST", "/v1/streams/\(topic())",
        [plain, "Stream-Closed: \(pick(["true", "false"]))"] + producer.prefix(random.below(5)), text()
      )
    case 8:
      let live = pick(["", "&live=long-poll", "&live=sse", "&live=stream"])
      return (
        pick(["GET", "HEAD"]),
        "/v1/streams/\(topic())?offset=\(pick(["-1", "now", number()]))&timeout=\(number())&cursor=\(number())\(live)",
        [], ""
      )
    case 9:
      return (
        "DELETE",
        pick([
          "/v1/streams/\(topic())", "/v1/consumers/\(consumer)", "/v1/groups/\(consumer)?topic=\(topic())",
          "/v1/history?topic=\(topic())&position=\(random.below(4)).\(number())",
        ]), [], ""
      )
    case 10:
      return ("GET", "/v1/events?topic=h/0&wait=1&enter=\(topic())&member=\(text())&memberData=%22\(text())%22", [], "")
    case 11:
      return ("GET", "/v1/events?group=\(consumer)&topic=\(topic())&limit=\(number())&ackWait=\(number())", [], "")
    case 12:
      let positions = (0..<count()).map { _ in "\"\(random.below(2)).\(number())\"" }.joined(separator: ",")
      return ("POST", "/v1/groups/\(consumer)/ack?topic=\(topic())", [], "{\"positions\":[\(positions)]}")
    default:
      return (
        "GET",
        pick(["/v1/owned?kind=keys&limit=", "/v1/topics?topic=h/%23&limit=", "/readyz/cluster?wait="]) + number(), [],
        ""
      )
    }
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    var next = self
    if let node = cluster.randomEdge {
      let (method, target, headers, body) = next.nextRequest(cluster)
      cluster.log("the hostile client sends \(method) \(target.prefix(120)) \(headers.map { $0.prefix(60) })")
      cluster.report.hostileRequests += 1
      if next.random.below(50) == 0, cluster.hasPassingFaults {
        cluster.log("the request fills the memory of \(node.name)")
        node.process?.bloatedUntil = cluster.now + .milliseconds(next.random.below(1500))
      }
      let socket = cluster.connect(Deaf(), to: node)
      cluster.send(HTTPExchange.request(method, target, headers, body: body), through: socket)
      cluster.after(.milliseconds(next.random.below(2000))) { socket.close() }
    }
    cluster.after(.milliseconds(next.random.below(300))) { [next] in next.performNextAction(cluster) }
  }

  private final class Deaf: SimulatedClient {
    let description = "the hostile client"
    let stalledUntil = Instant.zero

    func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) {}
    func connectionEnded(_ cluster: SimulatedCluster) {}
  }
}
