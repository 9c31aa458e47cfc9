internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// The commands of a protocol that reads.
extension Connection {
  var subscriptions: any SubscriptionCommands {
    guard let subscriptionSet else { preconditionFailure("the protocol has no subscriber") }
    return subscriptionSet
  }

  func subscribe(to query: ReadQuery, as format: EventFormat, advancing cursor: StoredCursor?) throws(Problem) {
    guard readingState == .nothing else { throw Problem(.conflict, "This connection has a subscription.") }
    try requireAccess(to: query.filters)
    try checkBudget(for: query.filters)
    try checkShapes(of: query.filters)
    try edge.check(query.start)
    let reader = Reader(goal: .subscribe(format), cursors: [edge.makeCursor(for: query)])
    // A client that resumes with a cursor knows its start.
    reader.hasAnnouncedStart = query.start.isAfterCursor
    reader.hasUnreportedStart = edge.registry.subscriptionChanged != nil
    reader.storedCursor = cursor
    wantsNewest = query.wantsNewest
    edge.observer?.subscribed(self, to: query.filters)
    edge.reading.start(reader, on: self, format: format)
  }

  func replay(_ query: ReadQuery, as format: EventFormat, maximumBytes: Int, then: @escaping (ReadProgress) -> Void)
    throws(Problem)
  {
    guard readingState == .nothing else { throw Problem(.conflict, "This connection has a subscription.") }
    try requireAccess(to: query.filters)
    try edge.check(query.start)
    let replay = Replay(format, maximumBytes: maximumBytes, then: then)
    let reader = Reader(goal: .replay(replay), cursors: [edge.makeCursor(for: query)])
    reader.hasAnnouncedStart = true
    reader.hasOutput = true
    reader.end = query.end
    wantsNewest = query.wantsNewest
    edge.reading.start(reader, on: self, format: nil)
  }

  func finish(_ replay: Replay, _ reader: Reader, hasCaughtUp: Bool) {
    sendNewest(reader)
    stopReading()
    replay.then(reader.readProgress(hasCaughtUp: hasCaughtUp))
  }

  func findStart(of query: ReadQuery, then: @escaping (Result<SubscriptionStart, Problem>) -> Void) {
    do { try edge.check(query.start) } catch { return then(.failure(error)) }
    if let cursor = query.start.clientCursor, cursor.cluster == cluster, edge.isAwaited(cursor.newestShard) {
      return awaitShard(cursor.newestShard) { [unowned self] result in
        if case .failure(let problem) = result { then(.failure(problem)) } else { findStart(of: query, then: then) }
      }
    }
    let shardCount = edge.shardMap.count
    let parts = edge.makeCursor(for: query).shardCursors
    readFirstPages(of: parts[...], after: []) { [unowned self] result in
      guard edge.shardMap.count == shardCount else { return findStart(of: query, then: then) }
      then(result.map { start(of: parts, firstPages: $0) })
    }
  }

  /// Asks one shard after the other, so that only one page is on its way.
  private func readFirstPages(
    of rest: ArraySlice<LogReader.ShardCursor>, after pages: [ReadReply.Page],
    then: @escaping (Result<[ReadReply.Page], Problem>) -> Void
  ) {
    guard let next = rest.first else { return then(.success(pages)) }
    let request = ReadRequest(
      filters: next.filters, start: next.firstRead, maximumBytes: readingLimits.smallestPageBytes, known: next.known)
    // The client learns only offsets, so it needs no permission.
    send(.read(request), to: next.shard) { [unowned self] reply in
      switch reply.page {
      case .success(let page): readFirstPages(of: rest.dropFirst(), after: pages + [page], then: then)
      case .failure(let error): then(.failure(error))
      }
    }
  }

  private func start(of parts: [LogReader.ShardCursor], firstPages pages: [ReadReply.Page]) -> SubscriptionStart {
    func cursor(_ starts: [(offset: Offset, known: Offset)]) -> Cursor {
      let positions = zip(parts, starts).map { Position($0.shard, $1.offset) }
      var cursor = Cursor(cluster: cluster, positions: edge.shardMap.cursorPositions(positions))
      if starts.contains(where: { $0.known > $0.offset }) {
        cursor.known = zip(parts, starts).map { Position($0.shard, $1.known) }
      }
      return cursor
    }
    let starts = zip(parts, pages).map { $0.started(by: $1) }
    var start = SubscriptionStart(cursor: cursor(starts))
    if pages.contains(where: { $0.gap != nil }) {
      start.afterGap = cursor(zip(starts, pages).map { ($1.gap?.to ?? $0.offset, $1.known ?? $1.committed) })
    }
    return start
  }

  func checkBudget(for filters: [Filter]) throws(Problem) {
    do {
      try edge.connectionBudget.requirePlace(for: self)
      try edge.memory.check(filters: FilterLoad(filters), self)
    } catch { throw recordLimit(error, filters.first) }
  }

  func checkShapes(of filters: [Filter]) throws(Problem) {
    do { try edge.reading.check(shapes: FilterLoad(filters), self) } catch { throw recordLimit(error, filters.first) }
  }

  func recordLimit(_ problem: Problem, _ filter: Filter?) -> Problem {
    recordRefusal(.limit, problem.detail, topic: filter?.bytes ?? Bytes())
    return problem.asRecorded
  }

  func stopReading() {
    edge.reading.leaveAudience(self)
    _ = edge.polls.stopWaiting(self)
    forgetWaiting()
    guard let reader = reader.take() else { return }
    edge.reading.release(reader, of: self)
    reader.retire()
  }

  func continueReading() { if reader?.isParked == false { edge.reading.scheduleReader(of: self) } }

  var readingState: ReadingState { audience != nil ? .shared : reader != nil ? .individual : .nothing }

  func positions(onlyKnown: Bool) -> [Position] {
    guard let reader else { return [] }
    guard onlyKnown else {
      // The reader's own positions lack the new shard, so a client that stored them would get its messages again.
      if reader.cursors.count == 1, let cursor = reader.cursorAheadOfMap?.checked(against: edge.newestMap) {
        return cursor.positions
      }
      guard reader.isParked, let audience = reader.audience else { return reader.positions }
      // The cursor of a parked reader does not follow the messages of other topics.
      let offsets = edge.reading.parkedOffsets(of: audience)
      return reader.positions.map {
        Position($0.shard, max($0.offset, offsets[Int(audience.shardIndices[$0.shard.index])]))
      }
    }
    var least: [ShardID: Offset] = [:]
    for known in reader.cursors.lazy.flatMap(\.shardCursors) where known.phase == .ready {
      least[known.shard] = min(least[known.shard] ?? known.offset, known.offset)
    }
    return least.keys.sorted().compactMap { shard in least[shard].map { Position(shard, $0) } }
  }

  var knownLosses: [Position] { reader?.known ?? [] }

  /// Leaves the shared stream, so that the protocol sees the next message individually. The client joins the stream
  /// again when it has caught up.
  func leaveStream() {
    guard audience != nil else { return }
    edge.reading.keepUnstored(self)
    edge.reading.readIndividually(self)
    edge.reading.findAudienceIfWanted(of: self)
  }

  func countDelivery(of record: RecordView) {
    let transport = self.transport
    transport.deliveries += 1
    transport.payloadBytes += record.payload.count
    observeDelivery(of: record)
    // Once the client has caught up, its latency counts like that of any other subscriber.
    if reader?.isInParkedList == true { transport.latency.record(from: record.time, to: edge.wallTime, times: 1) }
  }

  @inline(__always) func observeDelivery(of record: RecordView) { edge.observer?.delivered(record, to: self) }
}

/// Connects the reader of a client with the shards, the feeds, and the client's protocol.
extension Connection: ReaderClient {
  var cluster: ClusterID { edge.settings.cluster }
  var readingLimits: ReadingLimits { edge.settings.reading }
  var feeds: FeedClients { edge.fanout.feedClients }
  var isFull: Bool { isClosed || output.pendingBytes >= edge.settings.reading.window || reader?.hasYielded == true }
  var acceptsGap: Bool { reader?.poll.map { !$0.hasMessages && reader?.newest == nil } ?? true }

  func time(of record: RecordView, _ shard: ShardID) -> WallTime { edge.time(of: record, shard) }

  func send(_ read: LogReader.Read) -> UInt32 { edge.reading.send(read, for: self) }

  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool {
    guard let reader else { return false }
    if isBeyondEnd(record, cursors.shard, of: reader) || (record.isSilent && !reader.followsValues) { return true }
    if reader.replay?.admit(record) == false {
      reader.noteResponse(hasRoom: false)
      return false
    }
    // Polls and `wantsNewest` collect messages first, so they apply the selection here. Otherwise `append` applies it.
    if reader.poll != nil || wantsNewest, (reader.poll?.format ?? reader.format)?.includes(record) == false {
      return true
    }
    return mayHaveWaiting ? deliverAmongWaiting(record, cursors, reader) : deliverNow(record, cursors, reader)
  }

  @inline(__always) private func isBeyondEnd(_ record: RecordView, _ shard: ShardID, of reader: Reader) -> Bool {
    reader.end.map { record.offset > edge.shardMap.offset(of: shard, in: $0) } ?? false
  }

  @inline(__always) func deliverNow(_ record: RecordView, _ cursors: LogReader.AlignedCursors, _ reader: Reader) -> Bool
  {
    if let poll = reader.poll { return edge.polls.add(record, cursors.shard, isCurrent: false, to: poll, reader, self) }
    return deliversItself
      ? session.deliver(record, cursors.shard, isCurrent: false, self) : append(record.encoded, cursors)
  }

  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool {
    // A selection can take too long for a whole page.
    !mayHaveWaiting && reader?.format?.selection == nil && reader?.end == nil && append(records, cursors)
  }

  /// While a client catches up, it gets the same messages as its audience, in its own output.
  private func append(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool {
    guard let reader, let format = reader.format, !deliversItself, !reader.hasYielded else { return false }
    guard let start = records.baseAddress, !records.isEmpty else { return true }
    beginMessages(of: reader)
    let shard = cursors.shard
    let rendered = edge.fanout[format]
    let time = edge.time(of: RecordView(trusting: start), shard)
    if output.own.isEmpty, records.count > edge.outputs.largeBuffer.capacity / 8,
      output.own.capacity < edge.outputs.largeBuffer.capacity
    {
      let buffer = exchange(&edge.outputs.largeBuffer, with: ByteBuffer())
      output.own = buffer
    }
    precondition(
      !rendered.carriesCursor || reader.cursors.count == 1, "a cursor in each message requires a single subscription")
    let (encoder, pages) = (rendered.encoder.forCatchingUp, subscriber?.pageEncoder)
    let renderer = edge.renderer
    let shardCursors = reader.cursors[0].shardCursors
    var count = 0
    var last = Offset.zero
    for record in RecordSequence(trusting: records) {
      last = record.offset
      guard format.includes(record) else { continue }
      count += 1
      if let pages {
        pages.appendUncompressed(record.span, shard, isCurrent: false, into: &output.own)
        continue
      }
      guard rendered.carriesCursor else {
        encoder.appendMessage(record.span, shard, at: time, isCurrent: false, into: &output.own)
        continue
      }
      let cursor = renderer.cursor(shards: shardCursors.count) {
        Position(shardCursors[$0].shard, shardCursors[$0].shard == shard ? last : shardCursors[$0].offset)
      }
      rendered.append(record, shard, at: time, cursor: cursor, to: &output.own)
    }
    _ = consume shardCursors
    reader.move(cursors, to: last)
    rendered.transport.deliveries += count
    // A full output stops the rendering. A selection can skip any number of messages without output, so it needs a time
    // limit.
    if format.selection != nil, edge.turns.isUsedUp {
      reader.hasYielded = true
      edge.reading.scheduleReader(of: self)
    }
    if let observer = edge.observer {
      for record in RecordSequence(trusting: records) where format.includes(record) {
        observer.delivered(record, to: self)
      }
    }
    scheduleWrite()
    return true
  }

  /// A current value has no position in the log, so a stream that breaks here starts again from the beginning.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool {
    guard let reader else { return false }
    if isBeyondEnd(record, shard, of: reader) { return true }
    sendNewest(reader)
    if let poll = reader.poll { return edge.polls.add(record, shard, isCurrent: true, to: poll, reader, self) }
    guard let format = reader.format, !deliversItself else {
      return session.deliver(record, shard, isCurrent: true, self)
    }
    guard format.includes(record) else { return true }
    beginOutput(of: reader)
    let encoder = edge.fanout[format].encoder.forCatchingUp
    let time = edge.time(of: record, shard)
    if let pages = subscriber?.pageEncoder {
      write { pages.appendUncompressed(record.span, shard, isCurrent: true, into: &$0) }
    } else {
      write { encoder.appendMessage(record.span, shard, at: time, isCurrent: true, into: &$0) }
    }
    observeDelivery(of: record)
    return true
  }

  func report(_ gap: SubscriptionGap) {
    guard let reader else { return }
    edge.counters.gaps += 1
    if let poll = reader.poll { return poll.add(gap) }
    sendNewest(reader)
    guard let format = reader.format, !deliversItself else {
      subscriptionChanged?(self, .gap(gap))
      return report(SubscriptionEvent.gap(gap))
    }
    beginOutput(of: reader)
    subscriptionChanged?(self, .gap(gap))
    let encoder = edge.fanout[format].encoder
    let before = output.own.count
    write { encoder.appendGap(gap, reader.positions, into: &$0) }
    if output.own.count == before { closeWhenSent() }
  }

  func reportHiddenChange(under isAffected: (Filter) -> Bool) {
    guard let reader, let format = reader.poll?.format ?? reader.format, format.followsValues else { return }
    let filters = reader.filters.filter(isAffected).distinct
    let encoder = edge.fanout[format].encoder
    if let poll = reader.poll { return encoder.appendStale(filters, into: &poll.result.events) }
    beginOutput(of: reader)
    write { encoder.appendStale(filters, into: &$0) }
  }

  /// Whether no message can follow, so that the only subscription of the client ends.
  func isFinished(_ reader: Reader) -> Bool { !reader.followsValues && edge.fanout.areClosed(reader.filters) }

  func announceStart() -> Bool {
    guard let reader, reader.format != nil else { return false }
    guard reader.hasSubscriptions else {
      reportOnlyStart(of: reader)
      guard !reader.hasAnnouncedStart, reader.isResolved else { return false }
      // If all topics are closed and nothing was sent, no message can follow, so the client needs no start position.
      guard reader.hasOutput || !isFinished(reader) else { return false }
      reader.hasAnnouncedStart = true
      beginOutput(of: reader)
      sendNewest(reader)
      report(.started([]))
      return false
    }
    let started = reader.announceStarts()
    guard !started.isEmpty else { return false }
    sendNewest(reader)
    for index in started where !reader.cursors[index].isResumed {
      reportStart(of: reader.cursors[index], isResumed: false)
    }
    report(.started(started.map { reader.cursors[$0] }))
    return true
  }

  /// Runs one step of the reader, and compresses its output if the client wants that. No step sends anything, and a
  /// step ends after a page of the log or when the output is full, which bounds the time for compressing.
  func collectingPages<Outcome>(_ step: () -> Outcome) -> Outcome {
    defer { encodeOutput() }
    guard let pages = subscriber?.pageEncoder else { return step() }
    let start = output.own.count
    let outcome = step()
    if output.own.count > start { pages.joinIntoPages(&output.own, from: start) }
    return outcome
  }

  var deliversItself: Bool { traits.contains(.deliversItself) }

  @inline(__always) func beginMessages(of reader: Reader) {
    guard !reader.hasOutput, !reader.hasSubscriptions else { return }
    beginOutput(of: reader)
    _ = announceStart()
  }

  private func beginOutput(of reader: Reader) {
    guard !reader.hasOutput, !reader.hasSubscriptions else { return }
    reader.hasOutput = true
    report(.outputBegins)
    reportOnlyStart(of: reader)
  }

  /// An event stream counts as connected only when its response has begun.
  private func reportOnlyStart(of reader: Reader) {
    guard reader.hasUnreportedStart, connectedAt != nil, reader.isResolved, let cursor = reader.cursors.first else {
      return
    }
    reader.hasUnreportedStart = false
    reportStart(of: cursor, isResumed: cursor.isResumed)
  }

  /// The only subscription of the client has delivered everything that exists.
  func caughtUp(_ reader: Reader) {
    if reader.format == .individual {
      report(.caughtUp)
      if self.reader === reader { edge.reading.park(reader, self) }
    } else if !isFinished(reader) {
      beginOutput(of: reader)
      if traits.contains(.encodesOutput) { session.finishEncoding(self) }
      guard self.reader === reader else { return }
      edge.reading.joinAudience(reader, self)
      report(.caughtUp)
    } else if reader.storedCursor?.acknowledgesAutomatically != true || output.isEmpty {
      // Automatic acknowledgement covers only sent messages. While output remains, this branch is skipped, and the
      // reader runs again after the write.
      edge.storedCursors.acknowledge(&reader.storedCursor, at: reader.positions, for: self)
      stopReading()
      report(.closed(""))
    }
  }
}
