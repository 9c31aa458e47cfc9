internal import Access
internal import Core
internal import Feeds
internal import HTTP

extension HTTPSession {
  /// All topics except `$tidings/cluster`, which describes nodes that a restored cluster does not have.
  private static let backupFilters = ["#", AccessEvent.topic].map { (text: String) -> Filter in
    do throws(TopicError) { return try Filter(text) } catch { preconditionFailure("\(error)") }
  }

  /// `GET /v1/backup`: a page of a shard's state (with `state`) or of its messages. The client asks for the next page, so it sets the pace.
  func readBackupPage(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var numbers: [String: UInt64] = [:]
    let problem = ReadParameters.pairs(of: head.query, in: headSpan) { name, value in
      guard ["shard", "offset", "state"].contains(name) else { return Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.") }
      numbers[name] = UInt64(value)
      return numbers[name] == nil ? Problem(.badRequest, "'\(name)' must be a number.") : nil
    }
    if let problem { return respondWithProblem(connection, sequence, problem) }
    let (cluster, shardCount, release) = (edge.settings.cluster, edge.settings.shardCount, edge.settings.version)
    let (shard, offset, position) = (numbers["shard"] ?? 0, Offset(numbers["offset"] ?? 0), numbers["state"])
    guard shard < UInt64(shardCount) else {
      return respondWithProblem(connection, sequence, Problem(.badRequest, "'shard' must be 0 to \(shardCount - 1)."))
    }
    if (position ?? offset.value) == 0, shard == 0 {
      edge.access.recordCommand("backup of the \(position == nil ? "messages" : "state")", by: connection)
    }
    let start: ReadStart = position.map { .state(at: offset, position: $0) } ?? .after(offset)
    let request = ReadRequest(filters: Self.backupFilters, start: start, maximumBytes: BackupPage.contentBytes)
    edge.consumers.request(request, from: ShardID(Int(shard)), connection) { connection, result in
      guard let session = connection.client as? HTTPSession else { return }
      switch result {
      case .failure(.overloaded) where position != nil:
        let detail = "Another backup is reading this shard, or the shard has a new leader. Start again with state=0."
        session.respondWithProblem(connection, sequence, Problem(.conflict, detail))
      case .failure(let refusal): session.respondWithProblem(connection, sequence, Problem(refusal))
      case .success(let read):
        var content = Bytes(joining: read.pieces)
        if position != nil { content = content.slice(min(RecordLayout.headerSize, content.count)..<content.count) }
        let page = BackupPage(
          cluster: cluster, shardCount: shardCount, release: release, start: read.gap?.reason == .expired ? read.gap?.to ?? .zero : .zero,
          end: read.upTo, hasMore: read.hasMoreValues, content: content)
        session.respond(connection, sequence, with: page)
      }
    }
  }

  private func respond(_ connection: Connection, _ sequence: UInt32, with page: BackupPage) {
    var body = ByteBuffer()
    page.encode(into: &body)
    body.withUnsafeBytes { bytes in
      sendResponse(connection, sequence) { options, buffer in
        edge.http.appendResponse(.ok, "application/octet-stream", bytes, options, into: &buffer) {
          HTTPFieldEncoder.field("Cache-Control", "no-store", into: &$0)
        }
      }
    }
  }
}
