internal import Core
internal import EdgeKit
internal import HTTP
internal import Security
internal import ShardAPI
internal import Streams

/// Forks. A fork is an ordinary stream that is created with a copy of another one, so nothing that happens to its
/// source can change it.
extension StreamRequest {
  /// How many streams one request examines to find a fork of a deleted one.
  private static let examinedForks = 4 * StreamLimits.rememberedForks

  func fork(_ source: Bytes, _ headers: StreamHeaders, _ body: Bytes, url: String) {
    findStatus(of: source) { [unowned self] status in
      guard let status else { return respond(Problem(.notFound, "The stream in Stream-Forked-From does not exist.")) }
      if status.isDeleted {
        return findFork(of: source, status) { [unowned self] exists in
          respond(Problem(exists ? .conflict : .notFound, "The stream in Stream-Forked-From was deleted."))
        }
      }
      requireRestored(headers.forkPosition ?? status.end, of: source, status) { [unowned self] in
        fork(source, status, headers, body, url: url)
      }
    }
  }

  private func fork(_ source: Bytes, _ status: StreamStatus, _ headers: StreamHeaders, _ body: Bytes, url: String) {
    let position = headers.forkPosition ?? status.end
    guard position <= status.end else {
      return respond(Problem(.badRequest, "Stream-Fork-Offset is after the end of the stream."))
    }
    guard position.part < StreamLimits.forkDepth else {
      return respond(
        Problem(
          .conflict,
          "Forks can be nested at most \(StreamLimits.forkDepth) levels deep. Copy the data to a new stream instead.")
      )
    }
    guard let properties = status.properties else {
      return respond(Problem(.conflict, "Only streams that were created with PUT can be forked."))
    }
    if !headers.contentType.isEmpty, !StreamProperties.isSameType(headers.contentType, properties.contentType) {
      return respond(Problem(StreamRefusal.otherContentType))
    }
    let hasLifeSpan = headers.timeToLive != nil || headers.expiresAt != nil
    let origin = StreamOrigin(source: source, position: position, subOffset: headers.forkSubOffset)
    let wanted = StreamProperties(
      contentType: headers.contentType.isEmpty ? properties.contentType : headers.contentType,
      timeToLive: hasLifeSpan ? headers.timeToLive : properties.timeToLive,
      expiresAt: hasLifeSpan ? headers.expiresAt : properties.expiresAt, origin: origin)
    findStatusAsNode(of: topic) { [unowned self] known in
      guard let known, let existing = known.properties else {
        return create(
          wanted, as: ForkCopy(of: status, origin, for: owner, service.forkMemory), headers, body, url: url)
      }
      var repeated = wanted
      // Without an offset, a repeated request means the fork as it was created.
      if headers.forkPosition == nil, let first = existing.origin { repeated.origin?.position = first.position }
      guard existing.isSame(as: repeated), known.isClosed == headers.closes else {
        return respond(Problem(StreamRefusal.alreadyExists(isSame: false)))
      }
      respond(existing: known)
    }
  }

  private func create(
    _ wanted: StreamProperties, as copy: ForkCopy, _ headers: StreamHeaders, _ body: Bytes, url: String
  ) {
    let source = copy.origin.source
    let scanner = StreamScanner(self, copy.status, source, from: .start)
    scanner.run(into: copy) { [unowned self] in
      if scanner.hasGap {
        return respond(
          Problem(.gone, "The stream in Stream-Forked-From cannot be forked, because its beginning has expired."))
      }
      if copy.isTooLarge { return respond(StreamWrite.tooLarge) }
      if copy.isOverLimit {
        return respond(
          Problem(.tooManyRequests, "You are creating too many large forks at once. Try again in a second."))
      }
      guard copy.missing == 0 else {
        return respond(
          Problem(.badRequest, "Stream-Fork-Sub-Offset is after the end of the data that follows the offset."))
      }
      scanner.confirmExistence { [unowned self] in
        var properties = wanted
        properties.origin = copy.origin
        create(properties, beginningWith: copy.messages, headers, body) { [unowned self] status in
          // The copy counts for the owner's memory until it is written.
          withExtendedLifetime(copy) {}
          // A client that does not manage the source must not be able to reserve its name.
          guard client.allows(.manage, source) else { return respond(created: status, url: url) }
          // The fork exists whatever the result. If the source does not record it, the source's name merely becomes
          // free sooner after a deletion.
          write(.fork(into: topic), to: source) { [unowned self] _ in respond(created: status, url: url) }
        }
      }
    }
  }

  // MARK: Deleted sources

  /// Ends a request to a deleted stream. The protocol distinguishes whether it still has forks.
  func respondToDeleted(_ status: StreamStatus?) {
    findFork(of: topic, status) { [unowned self] exists in
      respond(Problem(exists ? StreamRefusal.deletedWithForks : .notFound))
    }
  }

  /// Finds out whether a fork of a deleted stream exists, or a fork of a deleted fork. They are checked one by one,
  /// because only their own shards know them.
  func findFork(of source: Bytes, _ status: StreamStatus?, then: @escaping (_ exists: Bool) -> Void) {
    findFork(among: (status?.forks ?? []).map { (source, $0) }, from: 0, then: then)
  }

  /// The search is limited, because names can be used again, so that deleted streams can be forks of each other.
  private func findFork(
    among candidates: [(source: Bytes, fork: Bytes)], from index: Int, then: @escaping (Bool) -> Void
  ) {
    guard index < min(candidates.count, StreamRequest.examinedForks) else { return then(false) }
    let (source, fork) = candidates[index]
    findStatusAsNode(of: fork) { [unowned self] status in
      if status?.properties?.origin?.source == source { return then(true) }
      let more: [(source: Bytes, fork: Bytes)] = (status?.forks ?? []).map { (fork, $0) }
      findFork(among: Array((candidates + more).prefix(StreamRequest.examinedForks)), from: index + 1, then: then)
    }
  }
}
