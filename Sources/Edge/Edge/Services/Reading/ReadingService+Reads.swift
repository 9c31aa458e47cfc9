internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Sends the reads of readers to the shards, and returns the pages.
extension ReadingService {
  /// Live messages wait for one part.
  private static let partsPerPage = 8

  func send(_ read: LogReader.Read, for connection: Connection) -> UInt32 {
    let number = edge.requestNumbers.next()
    let ticket = edge.ticket(number, of: connection)
    // A poll sends its own read, so that a client that has published reads its own message.
    let mayShare = if case .subscribe? = connection.reader?.goal { true } else { false }
    if let page = ask(for: read, ticket, mayShare: mayShare, connection) {
      cachedReplies.append(ReadReply(shard: read.shard, ticket: ticket, result: .success(page)))
    }
    return number
  }

  /// Returns the page if another reader has just got it. Otherwise the ticket gets a reply.
  private func ask(for read: LogReader.Read, _ ticket: Ticket, mayShare: Bool, _ connection: Connection)
    -> ReadReply.Page?
  {
    let wantsDeletions = connection.reader?.followsValues == true
    if mayShare, case .after(let offset) = read.start, !read.isProbe, read.filters.count <= RequestLimits.filters {
      let key = SharedReads.Key(
        shard: read.shard, after: offset, filters: read.filters, known: read.known, wantsDeletions: wantsDeletions)
      switch sharedReads.lookUp(to: key, ticket, in: fanout.feedClients, at: now) {
      case .mustRead: break
      case .pending:
        counters.sharedReads += 1
        return nil
      case .page(let page):
        counters.sharedReads += 1
        return page
      }
    }
    counters.reads += 1
    var request = ReadRequest(
      filters: read.filters, start: read.start, maximumBytes: read.maximumBytes, known: read.known)
    request.wantsDeletions = wantsDeletions
    ask(read.shard, ShardRequest(edge: id, ticket: ticket, account: connection.account.id, .read(request)))
    return nil
  }

  /// Handles a reply for the reader that sent the request, and for those that wait for an identical one.
  func handle(_ reply: ReadReply) {
    let others = sharedReads.handleReply(reply, at: now)
    deliverOrQueue(reply, isShared: false)
    for ticket in others {
      deliverOrQueue(ReadReply(shard: reply.shard, ticket: ticket, result: reply.result), isShared: true)
    }
  }

  /// Handles replies from the cache. This happens in the turn after the request, so that a reader with many messages
  /// does not delay others.
  func handleCachedReplies() {
    guard !cachedReplies.isEmpty else { return }
    let replies = cachedReplies
    cachedReplies.removeAll(keepingCapacity: true)
    for reply in replies { deliverOrQueue(reply, isShared: true) }
  }

  private func deliverOrQueue(_ reply: ReadReply, isShared: Bool) {
    guard case .success(let page) = reply.result, !page.pieces.isEmpty else { return deliverReadReply(reply) }
    guard page.upTo >= page.committed, !edge.turns.isUsedUp else {
      let ownBytes = isShared ? 0 : page.byteCount
      guard let connection = edge.connection(of: reply.ticket) else { return }
      oldPages.append((reply, ownBytes), for: connection.account.id, isFirst: connection.reader?.isResolved != true)
      oldPageBytes += ownBytes
      return edge.jobs.start(for: self) { [self] in
        edge.measured(deliverPartOfOldPage)
        return !oldPages.isEmpty
      }
    }
    edge.measured { deliverReadReply(reply) }
  }

  private func deliverPartOfOldPage() {
    guard case (var reply, let ownBytes)? = oldPages.popFirst() else { return }
    let limit = max(1, settings.reading.pageBytes / Self.partsPerPage)
    if let connection = edge.connection(of: reply.ticket), case .success(var page) = reply.result,
      let reader = connection.reader,
      connection.collectingPages({
        reader.receivePart(of: &page, limit: limit, forRead: reply.ticket.number, connection)
      })
    {
      reply.result = .success(page)
      return oldPages.begun = (reply, ownBytes)
    }
    oldPageBytes -= ownBytes
    deliverReadReply(reply)
  }

  private func deliverReadReply(_ reply: ReadReply) {
    guard let connection = edge.connection(of: reply.ticket),
      !connection.answer(reply.ticket.number, with: .read(reply)), let reader = connection.reader,
      reader.waits(forRead: reply.ticket.number)
    else { return }
    switch reply.result {
    case .failure(let error):
      reader.abandonReads()
      fail(reader, error, connection)
    case .success(let page)
    where reader.asksForAllLastMessages(inRead: reply.ticket.number)
      && !edge.memory.hasRoom(forPage: page.byteCount, of: connection):
      reader.abandonReads()
      fail(reader, .tooManyReads, connection)
    case .success(var page):
      // The values of closed topics end before their last messages. An MQTT client would take those for new ones, at
      // each SUBSCRIBE.
      if page.isCurrentValues, page.isLast, connection.deliversItself { page.upTo = page.committed }
      if page.isBehind { reader.poll?.result.isBehind = true }
      connection.collectingPages { reader.receive(page, forRead: reply.ticket.number, connection) }
      if reader.heldBytes > 0 { watchPages(of: reader, connection) }
      edge.memory.count(connection)
    }
  }

  func removeFromHeldPages(_ removed: Position) {
    fanout.forEachAudienceWithReaders { audience in
      guard audience.shardIndices[removed.shard.index] >= 0 else { return }
      for key in audience.readers { connections[key]?.reader?.removeFromHeldPages(removed) }
    }
  }

  // MARK: Memory

  /// A reader that holds pages is checked once a second.
  func watchPages(of reader: Reader, _ connection: Connection) {
    guard reader.watchedProgress == nil else { return }
    reader.watchedProgress = reader.progress
    readersWithPages.append(connection.key)
  }

  /// Removes the pages of clients that have accepted nothing for a second. They are read again when the client
  /// continues.
  func dropUnusedPages() {
    readersWithPages.removeAll { key in
      guard let connection = connections[key], let reader = connection.reader, reader.watchedProgress != nil else {
        return true
      }
      // This client waits for the node. If turns came less often than this check, it would never get its messages.
      if connection.isReaderScheduled, !connection.isBlocked { return false }
      let progress = reader.progress
      if progress != reader.watchedProgress, reader.heldBytes > 0 {
        reader.watchedProgress = progress
        return false
      }
      reader.dropPages()
      edge.memory.recount(connection)
      reader.watchedProgress = nil
      return true
    }
  }
}
