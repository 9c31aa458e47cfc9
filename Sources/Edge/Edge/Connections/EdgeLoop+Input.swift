internal import Core
internal import EdgeKit
internal import ShardAPI

/// How input gets from a socket to a protocol. This is the only way, so all input is measured and counted here.
///
/// ```
///   socket ─ read ─▶ portion by portion ─▶ ClientProtocol.receive
///              │            │
///              └────────────┴─ the turn's time is used up ─▶ InputTurns ─ a later turn ─▶ takeTurn
/// ```
extension EdgeLoop {
  /// A protocol gets at most this much new input at once.
  static let inputPortion = 32 << 10

  /// A carried socket is read while the input of its carrier is still being handled, so it needs other memory.
  func buffer(for socket: ClientSocket) -> UnsafeMutableRawBufferPointer {
    socket.isCarried ? carriedReadBuffer : readBuffer
  }

  func read(_ connection: Connection) {
    if connection.isInputPaused {
      if type(of: connection.session) == ProxyHeaderReader.self {
        return unsafeDowncast(connection.session, to: ProxyHeaderReader.self).read(connection)
      }
      connection.mayReadMore = true
      return socketMemory.measure(connection)
    }
    guard turns.admits(connection) else {
      connection.mayReadMore = true
      return turns.add(connection)
    }
    measured { readSocket(of: connection) }
  }

  /// Resumes reading after the protocol has paused it.
  func resumeReading(_ connection: Connection) {
    guard !connection.isClosed, !connection.isInputPaused else { return }
    if connection.undecodedBytes > 0 {
      guard turns.admits(connection) else { return turns.add(connection) }
      receiveRest(on: connection)
    }
    if connection.mayReadMore, !connection.isClosed, !connection.isInputPaused { turns.add(connection) }
  }

  /// Calls the protocol with the input that it has not consumed yet, even if that input is empty.
  func receiveRest(on connection: Connection) {
    measured { receive(UnsafeMutableRawBufferPointer(start: nil, count: 0), on: connection) }
  }

  /// Serves the connections whose input waits, at the end of a turn. They get a time slice of their own, in addition to
  /// the slice for new input.
  func serveWaitingInput() {
    turns.slice.renew()
    if turns.hasCongestion, !isCongested { turns.endCongestion() }
    for _ in 0..<turns.waitingCount {
      if let key = turns.next(), let connection = connections[key], !turns.holdsBack(connection) {
        takeTurn(connection)
        flushWritesIfMany()
      }
      if turns.isUsedUp { break }
    }
    turns.slice.renew()
  }

  private var isCongested: Bool {
    reading.pushes.isCongested || publishing.isCongested(beyond: settings.unansweredBytes) { shards.unansweredBytes }
  }

  private func takeTurn(_ connection: Connection) {
    connection.countTurnForSignIn()
    var events = SocketEvents()
    let waiting = connection.extras?.waitingWork ?? []
    connection.changeExtras { extras in
      extras.isWaitingForTurn = false
      extras.waitingWork = []
      swap(&events, &extras.eventsAfterInput)
    }
    measured {
      if !waiting.isEmpty {
        publishing.beginInput(of: connection.key, at: now)
        for (_, work) in waiting where connection.acceptsProtocol { work() }
        endInput(of: connection)
        memory.recount(connection)
      }
      if connection.isReaderScheduled { reading.advanceReader(of: connection) }
    }
    var mayContinue: Bool { !connection.isClosed && !connection.isInputPaused && !connection.isWaitingForTurn }
    // A protocol can have yielded within input that it keeps itself.
    if mayContinue, connection.undecodedBytes > 0 || connection.keptBytes > 0 {
      receiveRest(on: connection)
    }
    if connection.mayReadMore, mayContinue { measured { readSocket(of: connection) } }
    handleEnd(of: connection, events)
  }

  /// Tells the protocol that the client has gone. If input still waits for its turn, the event follows that input.
  func handleEnd(of connection: Connection, _ events: SocketEvents) {
    guard !events.isDisjoint(with: [.hangup, .error]), !connection.isClosed else { return }
    guard !connection.isWaitingForTurn else { return connection.changeExtras { $0.eventsAfterInput.formUnion(events) } }
    if events.contains(.hangup) { connection.notify(.disconnected) }
    guard events.contains(.error), !connection.isClosed else { return }
    if connection.traits.contains(.finishesInput) { read(connection) } else { connection.notify(.socketFailed) }
  }

  @inline(__always) func measured(_ work: () -> Void) { turns.slice.measure(work) }

  private func readSocket(of connection: Connection) {
    connection.mayReadMore = false
    let buffer = buffer(for: connection.socket)
    for _ in 0..<Self.readsPerTurn where !publishing.isFull {
      switch sockets.receive(from: connection.socket, into: buffer) {
      case .bytes(let count, let mayHaveMore):
        access.catchUp()
        receive(UnsafeMutableRawBufferPointer(rebasing: buffer[..<count]), on: connection)
        if connection.isClosed { return }
        // The poller does not report an end of input that arrived together with the bytes.
        if !mayHaveMore, !connection.peerHasShutDown { return }
        if connection.isInputPaused || connection.isWaitingForTurn || connection.yieldTurn() {
          connection.mayReadMore = true
          return socketMemory.measure(connection)
        }
      case .wouldBlock:
        // The input of a TLS handshake ends here.
        if sockets.heldBytes(of: connection.socket) > 0 { memory.count(connection) } else { memory.recount(connection) }
        return
      case .closed:
        return inputEnded(on: connection)
      case .failed:
        close(connection)
        return
      }
    }
    connection.mayReadMore = true
    turns.add(connection)
  }

  private func inputEnded(on connection: Connection) {
    connection.peerHasShutDown = true
    // A pause may have ended in this turn. The requests that have waited for that would look like a truncated one.
    if connection.undecodedBytes > 0 {
      receive(UnsafeMutableRawBufferPointer(start: nil, count: 0), on: connection)
      if connection.isClosed { return }
      if connection.isInputPaused || connection.isWaitingForTurn {
        connection.mayReadMore = true
        return
      }
    }
    connection.notify(.inputEnded)
  }

  private func receive(_ bytes: UnsafeMutableRawBufferPointer, on connection: Connection) {
    publishing.beginInput(of: connection.key, at: now)
    defer { endInput(of: connection) }
    let session = connection.session
    // A decoder may remember how far it has got, so it must never get less than before.
    let seen = connection.undecodedBytes - connection.unseenBytes
    var unseen = 0
    consumeInput(bytes, of: connection) { input in
      var consumed = 0
      var end = min(input.count, max(seen, connection.windowBeforeSignIn ?? Self.inputPortion))
      while true {
        consumed += pass(UnsafeMutableRawBufferPointer(rebasing: input[consumed..<end]), to: session, of: connection)
        unseen = input.count - end
        let window = connection.windowBeforeSignIn
        guard unseen > 0 || window != nil else { return consumed }
        guard connection.acceptsInput, connection.session === session else { return consumed }
        guard !connection.isInputPaused, !connection.isWaitingForTurn else { return consumed }
        if let window, end - consumed >= window { connection.refuseLargeMessage() }
        guard unseen > 0, connection.acceptsInput else { return consumed }
        let hasProgressed = consumed > 0 || end > seen
        if hasProgressed, connection.yieldTurn() { return consumed }
        end = min(input.count, window.map { consumed + $0 } ?? end + Self.inputPortion)
      }
    }
    guard connection.acceptsInput else { return }
    connection.extras?.unseenBytes = unseen
    if connection.session === session { connection.notify(.inputHandled) }
    // The unseen input remains, for example after a switch of protocols, and needs a later turn.
    if unseen > 0, connection.acceptsInput, !connection.isInputPaused { turns.add(connection) }
    memory.countInput(of: connection)
  }

  /// Returns how many bytes the protocol has consumed. They count as kept, except for those that it has released.
  private func pass(_ input: UnsafeMutableRawBufferPointer, to session: any ClientProtocol, of connection: Connection)
    -> Int
  {
    // Calls can nest: an HTTP/2 stream receives inside the `receive` of its carrier. So restore the carrier's offset.
    let outer = exchange(&releasedOffset, with: -connection.keptBytes)
    defer { releasedOffset = outer }
    var span = input.mutableBytes
    let consumed = session.receive(&span, from: connection)
    if connection.session === session, connection.traits.isDisjoint(with: [.keepsNoInput, .discardsInput]) {
      connection.keptBytes = max(0, consumed - releasedOffset)
    }
    return consumed
  }

  /// The only way to send an unstored message. Such a message uses no space in a log, so it is limited by backpressure:
  /// while the queues are full, the input of a client that has sent much waits. The node's own events have no sender.
  func sendUnstored(_ message: borrowing NewMessage, _ ticket: Ticket, paidBy sender: Connection?) {
    let before = publishing.unstored.byteCount
    publishing.unstored.append(message, ticket, at: wallTime)
    // `endInput` charges all messages of an input at once.
    if let sender, !publishing.isReceiving { charge(publishing.unstored.byteCount - before, to: sender) }
  }

  private func endInput(of connection: Connection) { charge(publishing.endInput(), to: connection) }

  private func charge(_ published: Int, to connection: Connection) {
    guard published > 0 else { return }
    connectionBudget.establish(connection)
    if isCongested { turns.countDuringCongestion(published, of: connection) }
  }

  /// Passes the remaining and the new input to `consume`, which returns how many bytes it consumed. The rest is kept.
  private func consumeInput(
    _ bytes: UnsafeMutableRawBufferPointer, of connection: Connection, _ consume: (UnsafeMutableRawBufferPointer) -> Int
  ) {
    if connection.undecodedBytes == 0 {
      let consumed = consume(bytes)
      guard connection.acceptsInput else { return }
      if consumed < bytes.count {
        connection.changeExtras { $0.input.append(UnsafeRawBufferPointer(rebasing: bytes[consumed...])) }
      }
    } else {
      // The input is removed while it is processed, because a handler may close the connection or change its protocol.
      var input = ByteBuffer()
      connection.changeExtras { swap(&input, &$0.input) }
      input.append(UnsafeRawBufferPointer(bytes))
      let consumed = input.withUnsafeMutableBytes { consume($0) }
      guard connection.acceptsInput else { return }
      if consumed < input.count {
        input.removeFirst(consumed)
        connection.changeExtras { swap(&input, &$0.input) }
      }
    }
  }
}
