internal import Access
internal import Clocks
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Synchronization

/// Gives an edge the sockets and timers of its event loop.
final class ClientHost: EdgeHost, SocketHost {
  /// nil if no listener uses TLS.
  let encryption: (any ClientEncryption)?
  private let loop: EventLoop<NodeLoop>
  private let sockets: any ClientSockets
  private let plan: NodePlan

  init(loop: EventLoop<NodeLoop>, plan: NodePlan) {
    self.loop = loop
    self.plan = plan
    sockets = plan.connections.clientSockets(on: loop, counts: plan.clientCounts)
    encryption = sockets.encryption
  }

  var instant: Instant { loop.now }
  var wallTime: WallTime { loop.wallTime }
  var runningTime: RunningInstant { loop.runningTime }
  func readClock() -> Instant { loop.readClock() }
  func schedule(_ timer: TimerKey, at deadline: RunningInstant) -> TimerID { loop.schedule(timer, at: deadline) }
  func cancel(_ timer: TimerID) { loop.cancel(timer) }
  func requestImmediateTurn() { loop.requestImmediateTurn() }
  func requestTurn(at deadline: Instant) { loop.requestTurn(at: deadline) }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    sockets.watch(socket.descriptor, for: connection)
  }
  func credentials(of socket: ClientSocket) -> Credentials? { encryption?.credentials(of: socket.descriptor) }
  func isEncrypted(_ socket: ClientSocket) -> Bool { encryption?.isEncrypted(socket.descriptor) ?? false }
  func applicationProtocol(of socket: ClientSocket) -> String? {
    encryption?.applicationProtocol(of: socket.descriptor)
  }
  func handshakeFailure(of socket: ClientSocket) -> String? { encryption?.handshakeFailure(of: socket.descriptor) }

  func heldBytes(of socket: ClientSocket) -> Int { encryption?.heldBytes(of: socket.descriptor) ?? 0 }

  func receiveUnencrypted(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    encryption?.receiveUnencrypted(from: socket.descriptor, into: target) ?? receive(from: socket, into: target)
  }
  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    sockets.receive(from: socket.descriptor, into: target)
  }
  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    sockets.send(bytes, count: count, to: socket.descriptor)
  }
  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    sockets.send(parts: parts, count: count, to: socket.descriptor)
  }
  func finishSending(_ socket: ClientSocket) { sockets.finishSending(socket.descriptor) }
  func unacknowledgedBytes(of socket: ClientSocket) -> Int { sockets.unacknowledgedBytes(of: socket.descriptor) }
  func bufferedBytes(of socket: ClientSocket) -> Int { sockets.bufferedBytes(of: socket.descriptor) }
  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    sockets.close(socket.descriptor, discardsOutput: discardsOutput)
  }

  func changeClientCount(_ count: ClientCount, by change: Int) -> Int { plan.clientCounts.change(count, by: change) }
  func residentBytes() -> Int { plan.machine.residentBytes() }
  func containerBytes(ifLimitedTo limit: Int) -> Int? { plan.machine.containerBytes(ifLimitedTo: limit) }
  func releaseFreeMemory() { plan.machine.releaseFreeMemory() }
  func randomNumber() -> UInt64 { plan.machine.randomNumber() }
}

extension ClientSocket {
  fileprivate var descriptor: FileDescriptor { FileDescriptor(rawValue) }
}

/// The clients of all event loops of a node.
public final class ClientCounts: Sendable {
  private let connections = Atomic<Int>(0)
  private let reservedConnections = Atomic<Int>(0)
  private let pendingCount = Atomic<Int>(0)
  private let anonymousCount = Atomic<Int>(0)
  private let socketBytes = Atomic<Int>(0)
  private let heldBytes = Atomic<Int>(0)
  private let completeHandshakes = Atomic<Int>(0)
  private let resumedHandshakes = Atomic<Int>(0)
  private let failedHandshakes = Atomic<Int>(0)

  /// How a TLS handshake ended.
  public enum Handshake: String, CaseIterable, Sendable {
    case complete
    /// The client continued an earlier session, which is faster.
    case resumed
    case failed
  }

  public func countHandshake(_ end: Handshake) {
    switch end {
    case .complete: completeHandshakes.add(1, ordering: .relaxed)
    case .resumed: resumedHandshakes.add(1, ordering: .relaxed)
    case .failed: failedHandshakes.add(1, ordering: .relaxed)
    }
  }

  /// Counts sockets that stay open after their connections have ended. They keep their descriptors, so they count
  /// against the limit.
  public func countLingeringSockets(_ change: Int) { connections.add(change, ordering: .relaxed) }

  func handshakes(_ end: Handshake) -> Int {
    switch end {
    case .complete: completeHandshakes.load(ordering: .relaxed)
    case .resumed: resumedHandshakes.load(ordering: .relaxed)
    case .failed: failedHandshakes.load(ordering: .relaxed)
    }
  }

  func change(_ count: ClientCount, by change: Int) -> Int {
    switch count {
    case .connections: return connections.add(change, ordering: .relaxed).newValue
    case .reservedConnections: return reservedConnections.add(change, ordering: .relaxed).newValue
    case .pending: return pendingCount.add(change, ordering: .relaxed).newValue
    case .anonymous: return anonymousCount.add(change, ordering: .relaxed).newValue
    case .socketBytes: return socketBytes.add(change, ordering: .relaxed).newValue
    case .heldBytes: return heldBytes.add(change, ordering: .relaxed).newValue
    }
  }
}
