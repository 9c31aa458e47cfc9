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
    guard (numbers["shards"] ?? 0) <= UInt64(map.count) else {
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
    request.client.readForBackup(query, from: ShardID(Int(shard))) { result in
      switch result {
      case .failure(let problem) where problem.cause == .overloaded && position != nil:
        request.respond(
          Problem(
            .conflict, "Another backup is reading this shard, or the shard has a new leader. Start again with state=0.")
        )
      case .failure(let problem): request.respond(problem)
      case .success(let read):
        let content = position != nil || isExpiry ? read.carriedBytes : Bytes(joining: read.pieces)
        let page = BackupPage(
          cluster: edge.settings.cluster, shardMap: map, level: edge.clusterSettings.level,
          start: position != nil ? read.gap?.to ?? .zero : .zero, end: read.upTo,
          hasMore: read.hasMoreValues, content: content)
        request.respond(.ok, type: "application/octet-stream", page.encodedWithinLimits())
      }
    }
  }

  /// `GET /v1/backup/log?after=0:17,1:end`: the entries of each listed shard after its offset, or only the end of its
  /// log. Shards that this node does not know yet are left out, and so are those that fail while others answer.
  static func readLogs(_ request: Request, _ audit: BackupAudit) throws(Problem) {
    let edge = request.edge
    let wanted = try logQuery(of: request).filter { $0.shard.index < edge.shardMap.count }
    guard !wanted.isEmpty else {
      throw Problem(.unavailable, "This node has not learned of the newest split yet. Try again.")
    }
    audit.record(request.client, at: edge.now)
    let time = edge.wallTime
    let pageBytes = min(4 * BackupPage.contentBytes, BackupLogs.contentBytes / wanted.count)
    var logs: [BackupLogs.Log] = []
    var (awaited, bytes) = (wanted.count, 0)
    var failure: Problem?
    for (shard, offset) in wanted {
      let query: PageQuery = offset.map { .entries(after: $0, maximumBytes: pageBytes) } ?? .end(filters)
      request.client.readForBackup(query, from: shard) { result in
        switch result {
        case .failure(let problem): failure = problem
        // Each page can be one huge message. The client asks again for those that do not fit.
        case .success where bytes >= BackupLogs.contentBytes && offset != nil:
          logs.append(BackupLogs.Log(shard, entries: Bytes(), end: offset ?? .zero, hasMore: true, isBehind: false))
        case .success(let page):
          let entries = page.carriedBytes
          bytes += entries.count
          logs.append(
            BackupLogs.Log(
              shard, entries: entries, end: page.upTo, hasMore: page.upTo < page.committed, isBehind: page.isBehind))
        }
        awaited -= 1
        guard awaited == 0 else { return }
        if logs.isEmpty, let failure { return request.respond(failure) }
        // The map is taken last, so that it has every split that is among the entries.
        var answer = BackupLogs(
          cluster: edge.settings.cluster, name: edge.settings.clusterName ?? "",
          ancestors: edge.clusterSettings.predecessors, level: edge.clusterSettings.level,
          shardMap: edge.shardMap, time: time, logs: logs)
        answer.restoredAt = edge.clusterSettings.restoredAt
        answer.hasMetLivingOwner = edge.clusterSettings.hasMetLivingOwner
        request.respond(.ok, type: "application/octet-stream", answer.encodedWithinLimits())
      }
    }
  }

  private static func logQuery(of request: Request) throws(Problem) -> [(shard: ShardID, offset: Offset?)] {
    let invalid = Problem(
      .badRequest, "'after' must list 1 to \(BackupLogs.maximumShards) shards, each as SHARD:OFFSET or SHARD:end.")
    var wanted: [(shard: ShardID, offset: Offset?)] = []
    try request.parameters { name, value throws(Problem) in
      guard name == "after" else { throw Problem(unknownParameter: name) }
      for words in value.split(separator: ",").map({ $0.split(separator: ":") }) {
        guard words.count == 2, let shard = UInt16(words[0]) else { throw invalid }
        let offset = UInt64(words[1]).map { Offset($0) }
        guard offset != nil || words[1] == "end" else { throw invalid }
        wanted.append((ShardID(shard), offset))
      }
    }
    guard (1...BackupLogs.maximumShards).contains(wanted.count) else { throw invalid }
    return wanted
  }
}

extension ReadReply.Page {
  /// The payload of the one record in which a shard sends anything but messages.
  fileprivate var carriedBytes: Bytes {
    let record = Bytes(joining: pieces)
    return record.slice(min(RecordLayout.headerSize, record.count)..<record.count)
  }
}
