internal import Core
internal import EdgeKit

extension SimulatedCluster {
  /// Checks in the metrics of a node that the memory of all its clients together stays within its bound, however slow
  /// they are.
  func checkMemory() {
    guard !isHealing else { return }
    after(.seconds(3), checkMemory)
    guard let node = randomEdge else { return }
    request("GET", "/metrics", to: node) { [self] response throws(CheckError) in
      guard let response, response.status == 200 else { return }
      let lines = response.body.lines(startingWith: "tidings_connection")
      func sum(_ prefix: String) -> Int {
        lines.filter { $0.hasPrefix(prefix) }.compactMap { Int($0.split(separator: " ").last ?? "") }.reduce(0, +)
      }
      let queued = sum("tidings_connection_queued_bytes ")
      let clients = sum("tidings_connections{")
      let largestMessage = plan.payloadBytes + 1024
      // A poll is answered with one response that ends at its `limit` or at `bytesPerResponse`, whichever comes first.
      let polls = sum("tidings_connections{transport=\"http") + sum("tidings_connections{transport=\"long")
      let perClient =
        plan.sizes.window + plan.sizes.readerBuffer + shards.count * max(plan.sizes.page, 4096) + 4 * largestMessage
      let bound = clients * perClient + polls * min(RequestLimits.bytesPerResponse, plan.eventsPerPoll * largestMessage)
      guard queued <= bound else {
        throw CheckError("\(node.name) holds \(queued) bytes for \(clients) clients; the bound is \(bound)")
      }
    }
  }
}

extension Bytes {
  /// Compares bytes, because splitting all metrics into characters took several percent of a simulation.
  func lines(startingWith prefix: String) -> [String] {
    let start = Array(prefix.utf8)
    return array.split(separator: UInt8(ascii: "\n")).filter { $0.starts(with: start) }.map {
      String(decoding: $0, as: UTF8.self)
    }
  }
}
