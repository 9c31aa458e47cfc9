internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import ShardAPI

/// Serves the pages from which `tidings backup` builds a backup.
enum Backup {
  /// All topics except `$tidings/cluster`, which describes nodes that a restored cluster does not have.
  private static let filters = (["#"] + AccessEvent.administrativeTopics).map {
    (text: String) -> Filter in
    do throws(TopicError) { return try Filter(text) } catch { preconditionFailure("\(error)") }
  }

  /// `GET /v1/backup`: a page of a shard's state (with `state`) or of its messages, or what has expired by now (with `expiry`). The client asks for the next page,
  /// so it sets the pace.
  static func readPage(_ request: Request) throws(Problem) {
    var numbers: [String: UInt64] = [:]
    try request.parameters { name, value throws(Problem) in
      guard ["shard", "offset", "state", "expiry", "shards"].contains(name) else {
        throw Problem(unknownParameter: name)
      }
      numbers[name] = UInt64(value)
      if numbers[name] == nil { throw Problem(.badRequest, "'\(name)' must be a number.") }
    }
    let edge = request.edge
    let shard = numbers["shard"] ?? 0
    let offset = Offset(numbers["offset"] ?? 0)
    let position = numbers["state"]
    // The read fails if its shard splits first, so the page is of this map.
    let map = edge.shardMap
    guard numbers["shards"] ?? 0 <= UInt64(map.count) else {
      throw Problem(.unavailable, "This node has not learned of the newest split yet. Try again.")
    }
    guard shard < UInt64(map.count) else { throw Problem(.badRequest, "'shard' must be 0 to \(map.count - 1).") }
    let isExpiry = numbers["expiry"] != nil
    if (position ?? offset.value) == 0, shard == 0, !isExpiry {
      request.client.recordCommand("backup of the \(position == nil ? "messages" : "state")")
    }
    let query: PageQuery =
      position.map { .state(at: offset, position: $0) }
      ?? (isExpiry ? .expiry : .keptMessages(filters, after: offset, maximumBytes: BackupPage.contentBytes))
    request.client.readAsAdministrator(query, from: ShardID(Int(shard))) { result in
      switch result {
      case .failure(let problem) where problem.cause == .overloaded && position != nil:
        request.respond(
          Problem(
            .conflict, "Another backup is reading this shard, or the shard has a new leader. Start again with state=0.")
        )
      case .failure(let problem): request.respond(problem)
      case .success(let read):
        var content = Bytes(joining: read.pieces)
        if position != nil || isExpiry {
          content = content.slice(min(RecordLayout.headerSize, content.count)..<content.count)
        }
        let page = BackupPage(
          cluster: edge.settings.cluster, shardMap: map, level: edge.clusterSettings.level,
          start: position != nil ? read.gap?.to ?? .zero : .zero, end: read.upTo,
          hasMore: read.hasMoreValues, content: content)
        request.respond(.ok, type: "application/octet-stream", page.encodedWithinLimits())
      }
    }
  }
}
