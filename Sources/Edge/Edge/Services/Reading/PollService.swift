internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// One response with the available messages, which may wait for the first one.
final class Poll {
  let format: EventFormat
  let limit: Int
  /// See `PollRequest.includesAllLastMessages`.
  fileprivate let includesAllLastMessages: Bool
  /// Nil if it does not wait.
  fileprivate var deadline: Instant?
  /// Nil until it is needed, and while the poll waits. Those that wait usually get a result that they share.
  private(set) var collected: PollResult?
  /// The beginning of the result, until the turn of the poll's user.
  fileprivate var excerpt: StreamExcerpt?
  /// Whether it has waited for messages, and reads the rest of their burst.
  fileprivate(set) var receivesUnstored = false
  /// The shards in which a message of the result has ended the selection.
  fileprivate var shardsWithoutSelection: [ShardID] = []
  fileprivate let then: (Result<PollResult, ShardError>) -> Void

  init(_ request: PollRequest, at now: Instant, then: @escaping (Result<PollResult, ShardError>) -> Void) {
    format = request.format
    limit = request.limit
    includesAllLastMessages = request.includesAllLastMessages
    self.then = then
    deadline = request.wait > .zero ? now + request.wait : nil
  }

  var waits: Bool { deadline != nil }

  var result: PollResult {
    let result = collected ?? PollResult()
    collected = result
    return result
  }

  func collectExcerpt() { excerpt.take()?.append(to: result) }

  /// Call this when the result has no message and no gap.
  fileprivate func dropEmptyResult() {
    if collected?.isBehind == false { collected = nil } else { collected?.progress.hasCaughtUp = false }
  }

  var hasMessages: Bool { excerpt != nil || (collected?.count ?? 0) > 0 }

  /// The gaps of several shards or pages become one.
  func add(_ gap: SubscriptionGap) {
    var gap = gap
    if let earlier = result.gap {
      gap.from = earlier.from
      gap.reason = earlier.reason
      gap.isExplained = gap.isExplained && earlier.isExplained
      gap.filters = (earlier.filters + gap.filters).distinct
      gap.skipped = earlier.skipped.flatMap { first in gap.skipped.map { first &+ $0 } }
    }
    result.gap = gap
  }
}

/// The end of an audience's stream, which stays in memory when the stream has moved on.
private final class StreamExcerpt {
  let position: UInt64
  let messages: Int
  let unstoredMessages: Int
  private let rendered: RenderedMessages
  private var pieces: [RenderArena.Piece] = []

  init(_ stream: AudienceStream, from position: UInt64, _ rendered: RenderedMessages) {
    self.position = position
    self.rendered = rendered
    messages = stream.messages(from: position)
    unstoredMessages = stream.unstoredMessages(from: position)
    stream.forEachPiece(in: position..<stream.end) { pieces.append($0) }
    for piece in pieces { rendered.arena.retain(piece.chunk) }
  }

  deinit { for piece in pieces { rendered.arena.release(piece.chunk) } }

  func append(to result: PollResult) {
    for piece in pieces { result.events.append(UnsafeRawBufferPointer(start: piece.start, count: piece.count)) }
    result.count += messages
    rendered.transport.deliveries += messages
  }
}

/// Completes polls. Those that find no message wait in their audience, and the next turn that brings one completes them
/// all.
final class PollService: EdgeService, PollCommands {
  unowned let edge: EdgeLoop

  init(_ edge: EdgeLoop) { self.edge = edge }

  // MARK: Reading

  func start(_ request: PollRequest, for client: Client, then: @escaping (Result<PollResult, ShardError>) -> Void)
    throws(Problem)
  {
    let connection = client.connection
    try connection.requireAccess(to: request.query.filters)
    try connection.checkBudget(for: request.query.filters)
    try edge.check(request.query.start)
    let poll = Poll(request, at: edge.now, then: then)
    if poll.waits { try connection.checkShapes(of: request.query.filters) }
    connection.wantsNewest = request.query.wantsNewest
    let reader = Reader(goal: .poll(poll), cursors: [edge.makeCursor(for: request.query)])
    reader.end = request.query.end
    edge.reading.start(reader, on: connection, format: poll.waits ? poll.format : nil)
  }

  /// Returns false if the result is full. Current values are limited only by their size.
  func add(
    _ record: RecordView, _ shard: ShardID, isCurrent: Bool, to poll: Poll, _ reader: Reader, _ connection: Connection
  ) -> Bool {
    let result = poll.result
    let isTooLarge = result.count > 0 && result.events.count + record.length > RequestLimits.bytesPerResponse
    var isFull = isTooLarge || (!isCurrent && result.count >= poll.limit)
    if isFull, poll.includesAllLastMessages { isFull = !reader.isAmongLastMessages(record.offset, in: shard) }
    reader.noteResponse(hasRoom: !isFull)
    guard !isFull else { return false }
    append(record, shard, isCurrent: isCurrent, to: poll, connection)
    if let selection = poll.format.selection, !poll.shardsWithoutSelection.contains(shard), selection.endsAt(record) {
      poll.shardsWithoutSelection.append(shard)
    }
    return true
  }

  func append(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, to poll: Poll, _ connection: Connection) {
    let result = poll.result
    fanout[poll.format].encoder.appendMessage(
      record.span, shard, at: edge.time(of: record, shard), isCurrent: isCurrent, into: &result.events)
    result.count += 1
    if !isCurrent { connection.transport.deliveries += 1 }
  }

  func caughtUp(_ poll: Poll, _ reader: Reader, _ connection: Connection) {
    let result = poll.result
    result.progress.hasCaughtUp = true
    result.hasEnded =
      poll.waits
      ? connection.isFinished(reader) : !reader.followsValues && reader.cursors[0].shardCursors.allSatisfy(\.isLast)
    // The rules may have changed since the request was checked.
    guard result.count == 0, result.events.isEmpty, result.gap == nil, !result.hasEnded, let audience = reader.audience,
      let deadline = poll.deadline, deadline > now, !edge.isDraining, !connection.peerHasShutDown,
      connection.usesOnlyAllowedTopics
    else { return finish(poll, reader, connection) }
    poll.dropEmptyResult()
    audience.remove(reader: connection.key)
    audience.waiters.append((connection.key, audience.stream.end))
    connection.reader = nil
    connection.waitingPoll = reader
    connection.setTimer(after: deadline - now)
  }

  /// A log without an index can have minutes of pages with no message. The client or its proxy would give up before their
  /// end, and each next poll would read the same ones again.
  func finishIfOverdue(_ poll: Poll, _ reader: Reader, _ connection: Connection) {
    guard let deadline = poll.deadline, now > deadline + settings.reading.pollOvertime, reader.isResolved,
      reader.valuesPosition == nil
    else { return }
    poll.result.isUnfinished = true
    edge.reading.hasReaderLeft = true
    finish(poll, reader, connection)
  }

  func finish(_ poll: Poll, _ reader: Reader, _ connection: Connection, error: ShardError? = nil) {
    connection.sendNewest(reader)
    connection.stopReading()
    poll.result.progress = reader.readProgress(hasCaughtUp: poll.result.progress.hasCaughtUp)
    if !poll.shardsWithoutSelection.isEmpty {
      poll.result.hasSelectionEnded = reader.shards.allSatisfy(poll.shardsWithoutSelection.contains)
    }
    if !poll.result.progress.known.isEmpty { poll.result.filters = reader.filters }
    poll.then(error.map { .failure($0) } ?? .success(poll.result))
  }

  // MARK: Waiting

  /// Returns the reader of the poll, if one was waiting.
  func stopWaiting(_ connection: Connection) -> Reader? {
    guard let reader = connection.waitingPoll else { return nil }
    connection.waitingPoll = nil
    reader.audience?.remove(waiter: connection.key)
    edge.reading.requestVisit(of: reader.audience)
    return reader
  }

  /// The poll waits no longer.
  func finishWaiting(_ client: Client) {
    let connection = client.connection
    // If a message has arrived in this turn, the result at the end of the turn contains it.
    guard connection.waitingPoll?.audience?.hasMessages(for: connection.key) == false,
      let reader = stopWaiting(connection), let poll = reader.poll
    else { return }
    moveToFeeds(reader)
    poll.result.progress.hasCaughtUp = true
    finish(poll, reader, connection)
  }

  private func moveToFeeds(_ reader: Reader) {
    for (index, shard) in reader.shards.enumerated() {
      reader.cursors[0].shardCursors[index].offset = fanout.feeds[shard.index].upTo
    }
  }

  /// Completes all polls that have new messages. Those that have waited for the same ones get the same result.
  func answerWaiters() {
    while let index = fanout.audiencesToAnswer.popLast() {
      guard let audience = fanout.audiences[index] else { continue }
      audience.hasResponsesDue = false
      // Each audience needs a copy of its stream. With few polls, each can as well make its own in the turn of its
      // user.
      if audience.waiters.count <= settings.fanout.fewWaiters, audience.stream.byteCount > SharedBody.minimumBytes,
        edge.turns.isUsedUp
      {
        readForWaiters(of: audience)
        continue
      }
      let transport = fanout[audience.format].transport
      let due = removeDueWaiters(of: audience)
      if let oldest = audience.stream.oldestUnsent {
        transport.latency.record(from: oldest, to: host.wallTime, times: due.count)
      }
      var shared: (position: UInt64, result: PollResult)?
      for waiter in due {
        guard let connection = connections[waiter.connection], let reader = connection.waitingPoll,
          let poll = reader.poll
        else { continue }
        connection.waitingPoll = nil
        if shared?.position != waiter.position {
          shared = (waiter.position, result(of: audience, from: waiter.position))
        }
        let isOverLimit = shared.map { $0.result.count > poll.limit } ?? false
        let unstored = isOverLimit ? audience.stream.unstoredMessages(from: waiter.position) : 0
        // No reader could find the last message of a topic again if it is unstored.
        if let result = shared?.result, !isOverLimit || (unstored > 0 && connection.wantsNewest) {
          transport.deliveries += result.count
          complete(poll, with: result, connection)
        } else {
          counters.unstoredDropped += unstored
          resume(reader, of: connection, in: audience)
        }
      }
    }
  }

  /// Thousands of responses take too long for one turn.
  private func complete(_ poll: Poll, with result: PollResult, _ connection: Connection) {
    guard edge.turns.isUsedUp else { return poll.then(.success(result)) }
    edge.clearTimer(connection)
    connection.runInTurn { poll.then(.success(result)) }
  }

  private func removeDueWaiters(of audience: Audience) -> [(connection: SlotKey, position: UInt64)] {
    let end = audience.stream.end
    let due = audience.waiters.filter { $0.position < end }
    audience.waiters.removeAll { $0.position < end }
    edge.reading.requestVisit(of: audience)
    return due
  }

  /// The polls that have new messages get readers, which complete them in the turns of their users.
  func readForWaiters(of audience: Audience) {
    guard audience.hasWaiters else { return }
    var shared: StreamExcerpt?
    for waiter in removeDueWaiters(of: audience) {
      guard let connection = connections[waiter.connection], let reader = exchange(&connection.waitingPoll, with: nil),
        let poll = reader.poll
      else { continue }
      resume(reader, of: connection, in: audience)
      poll.receivesUnstored = true
      // No reader could find unstored messages again.
      guard audience.stream.hasUnstored else { continue }
      if shared?.position != waiter.position {
        shared = StreamExcerpt(audience.stream, from: waiter.position, fanout[audience.format])
      }
      guard let shared, shared.unstoredMessages > 0 else { continue }
      if shared.messages <= poll.limit || connection.wantsNewest {
        poll.excerpt = shared
        moveToFeeds(reader)
      } else {
        counters.unstoredDropped += shared.unstoredMessages
        poll.receivesUnstored = false
      }
    }
  }

  /// The reader takes as many messages as it may from the recent pushes, and does not wait again.
  private func resume(_ reader: Reader, of connection: Connection, in audience: Audience) {
    connection.reader = reader
    reader.poll?.deadline = now
    fanout.addReader(to: audience, connection.key)
    edge.reading.scheduleReader(of: connection)
  }

  private func result(of audience: Audience, from position: UInt64) -> PollResult {
    let result = PollResult()
    audience.stream.forEachPiece(in: position..<audience.stream.end) {
      result.events.append(UnsafeRawBufferPointer(start: $0.start, count: $0.count))
    }
    result.count = audience.stream.messages(from: position)
    result.progress.positions = zip(audience.shards, fanout.cursor(of: audience)).map { Position($0, $1) }
    result.hasEnded = !audience.format.followsValues && fanout.areClosed(audience.filters)
    result.progress.hasCaughtUp = true
    result.hasSelectionEnded = audience.hasSelectionEnded
    result.isLive = true
    return result
  }
}
