internal import Clocks
internal import Core
internal import Edge

/// The event loop of a simulated edge: its time, its timers, and the edge's ends of all sockets.
final class SimulatedHost: EdgeHost {
  private unowned let cluster: SimulatedCluster
  private let edge: SimulatedEdge
  private(set) var instant: Instant
  private(set) var wallTime = WallTime(milliseconds: 0)
  var timers: TimerWheel
  private(set) var needsTurn = false
  /// Only used for lookup, and sorted when the process is killed.
  var sockets: [Int32: SimulatedSocket] = [:]
  /// New connections, and events, since the last turn.
  var accepts: [SimulatedSocket] = []
  var events: [(token: PollToken, events: SocketEvents)] = []
  private var counts = [Int](repeating: 0, count: ClientCount.allCases.count)
  private var generator: SeededGenerator

  /// Error numbers of Linux.
  private static let brokenPipe: Int32 = 32

  init(_ cluster: SimulatedCluster, _ edge: SimulatedEdge, seed: UInt64) {
    generator = SeededGenerator(seed: seed)
    self.cluster = cluster
    self.edge = edge
    instant = cluster.time
    timers = TimerWheel(now: cluster.time)
  }

  func randomNumber() -> UInt64 { generator.next() }

  func beginTurn(at now: Instant, wall: WallTime) {
    instant = now
    wallTime = wall
    needsTurn = false
    timers.advance(to: now)
  }

  func deliverEvents(to reactor: EdgeReactor) {
    let arrived = events
    events.removeAll(keepingCapacity: true)
    for (token, events) in arrived { reactor.socketReady(token, events) }
    let accepted = accepts
    accepts.removeAll(keepingCapacity: true)
    for socket in accepted { reactor.accept(ClientSocket(socket.number), isFromLoopback: true, speaking: socket.listener) }
  }

  func schedule(_ timer: TimerKey, at deadline: Instant) -> TimerID { timers.schedule(timer, at: deadline) }
  func cancel(_ timer: TimerID) { timers.cancel(timer) }
  func requestImmediateTurn() { needsTurn = true }

  func changeClientCount(_ count: ClientCount, by change: Int) -> Int {
    counts[count.rawValue] += change
    return counts[count.rawValue]
  }

  // MARK: Sockets

  /// As in Linux, the next turn reports what has already happened to the socket.
  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    guard let socket = sockets[socket.rawValue] else { return false }
    socket.token = connection
    var state: SocketEvents = .writable
    if !socket.input.isEmpty { state.insert(.readable) }
    if socket.hasClientFinished { state.formUnion([.readable, .peerFinished, .hangup]) }
    if socket.isReset { state.formUnion([.readable, .error, .hangup]) }
    events.append((connection, state))
    needsTurn = true
    return true
  }

  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    guard let socket = sockets[socket.rawValue] else { return .closed }
    if socket.isReset { return .failed }
    guard !socket.input.isEmpty else { return socket.hasClientFinished ? .closed : .wouldBlock }
    let length = min(target.count, socket.input.count)
    socket.input.withUnsafeBytes { target.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[..<length])) }
    socket.input.removeFirst(length)
    return .bytes(length, mayHaveMore: length == target.count)
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    guard let socket = sockets[socket.rawValue], !socket.isReset else { return .failed(Self.brokenPipe) }
    let length = min(count, socket.capacity - socket.output.count)
    if length < count { socket.isFull = true }
    guard length > 0 else { return .wouldBlock }
    socket.output.append(UnsafeRawBufferPointer(start: bytes, count: length))
    if !socket.isCut { cluster.scheduleRead(by: socket) }
    return .bytes(length)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    var sent = 0
    for index in 0..<count {
      switch send(parts[index].start, count: parts[index].count, to: socket) {
      case .bytes(let length):
        sent += length
        if length < parts[index].count { return .bytes(sent) }
      case let other: return sent > 0 ? .bytes(sent) : other
      }
    }
    return .bytes(sent)
  }

  func finishSending(_ socket: ClientSocket) {
    guard let socket = sockets[socket.rawValue] else { return }
    socket.hasEdgeFinished = true
    if !socket.isCut { cluster.scheduleRead(by: socket) }
  }

  func unacknowledgedBytes(of socket: ClientSocket) -> Int { sockets[socket.rawValue]?.output.count ?? 0 }

  /// As in Linux, a socket that is closed with unread input is reset: the client then loses what it has not read.
  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    guard let socket = sockets.removeValue(forKey: socket.rawValue) else { return }
    socket.isOpenAtEdge = false
    if discardsOutput || !socket.input.isEmpty { socket.output.removeAll() }
    if !socket.isCut { cluster.scheduleRead(by: socket) }
    cluster.forgetIfClosed(socket)
  }
}
