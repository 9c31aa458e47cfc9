internal import Core

/// Polls as a consumer with `ack=auto`, each time at another node and as soon as it has the last response. It must
/// receive no message twice, unless its acknowledgement could not be stored.
final class SimulatedPoller {
  private var received: Set<String> = []

  func poll(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    guard let node = cluster.randomEdge else { return cluster.after(.seconds(1)) { self.poll(cluster) } }
    let start = cluster.now
    cluster.request("GET", "/v1/events?consumer=poller&topic=t0&topic=t1&since=earliest&limit=2", to: node) {
      [self] response throws(CheckError) in
      let events =
        response?.status == 200
        ? try ReceivedJSON.elements(of: ReceivedJSON.members(of: response!.body)["events"] ?? "") : []
      // A node gives up on an acknowledgement after half a second at the earliest, unless it is refused.
      let isAcknowledged =
        cluster.now - start < .milliseconds(500)
        && cluster.shards.allSatisfy { cluster.leader(of: $0) != nil }
        && !cluster.brokers.contains { $0.disk.isFull }
      for event in events {
        let position = try ReceivedJSON.members(of: event)["position"] ?? ""
        cluster.log(
          "the consumer with ack=auto receives \(position) from \(node.name) after \((cluster.now - start).milliseconds) ms"
        )
        guard !received.contains(position) else {
          throw CheckError("the consumer with ack=auto received position \(position) twice")
        }
        if isAcknowledged { received.insert(position) }
      }
      cluster.after(events.isEmpty ? .milliseconds(1000) : .zero) { self.poll(cluster) }
    }
  }
}

/// Writes JSON arrays to one stream after another, with several requests in flight at different nodes. Then it forks
/// the stream. The fork must contain every array whole, once and in order.
final class PipeliningProducer {
  private static let requests = 6
  private static let window = 3
  private static let json = "Content-Type: application/json"

  private var number = 0
  private var path: String { "/v1/streams/p/\(number)" }

  private static func elements(of request: Int) -> [String] { (0...request * 3).map { "\(request * 100 + $0)" } }

  func begin(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    number += 1
    repeatRequest("PUT", path, [Self.json], cluster) { _ in self.append(from: 0, cluster) }
  }

  /// A request that overtakes its predecessor is refused. Everything after the last acknowledged one is then sent
  /// again.
  private func append(from first: Int, _ cluster: SimulatedCluster) {
    guard first < Self.requests else {
      return repeatRequest("PUT", path + "-fork", ["Stream-Forked-From: \(path)"], cluster) { _ in
        self.read(from: "-1", found: [], cluster)
      }
    }
    guard cluster.randomEdge != nil else { return cluster.after(.seconds(1)) { self.append(from: first, cluster) } }
    var waiting = min(Self.window, Self.requests - first)
    var next = first
    for sequence in first..<first + waiting {
      let headers = [Self.json, "Producer-Id: pipeline", "Producer-Epoch: 0", "Producer-Seq: \(sequence)"]
      let body = "[\(Self.elements(of: sequence).joined(separator: ","))]"
      cluster.request("POST", path, headers: headers, body: body, to: cluster.randomEdge!) {
        response throws(CheckError) in
        if response?.status == 200 || response?.status == 204 { next = max(next, sequence + 1) }
        waiting -= 1
        if waiting == 0 { cluster.after(.milliseconds(300)) { self.append(from: next, cluster) } }
      }
    }
  }

  private func read(from offset: String, found: [String], _ cluster: SimulatedCluster) {
    repeatRequest("GET", path + "-fork?offset=\(offset)", [], cluster) { [self] response throws(CheckError) in
      let all = found + (try ReceivedJSON.elements(of: response.body.text).map(\.text))
      guard response.isUpToDate else { return read(from: response.nextOffset ?? "", found: all, cluster) }
      guard all == (0..<Self.requests).flatMap(Self.elements) else {
        throw CheckError("the fork of \(path) contains \(all.joined(separator: " "))")
      }
      cluster.report.forks += 1
      begin(cluster)
    }
  }

  private func repeatRequest(
    _ method: String, _ target: String, _ headers: [String], _ cluster: SimulatedCluster,
    then next: @escaping (SimulatedRequest.Response) throws(CheckError) -> Void
  ) {
    func again() {
      cluster.after(.milliseconds(500)) { self.repeatRequest(method, target, headers, cluster, then: next) }
    }
    guard let node = cluster.randomEdge else { return again() }
    cluster.request(method, target, headers: headers, to: node) { response throws(CheckError) in
      guard let response, response.status < 500 else { return again() }
      guard response.status < 300 else {
        throw CheckError("\(method) \(target) is answered with \(response.status): \(response.body.text)")
      }
      try next(response)
    }
  }
}
