public import Access
public import Clocks
public import Core
public import EdgeKit

/// What an edge needs from the event loop on which it runs: the time, timers, and what it shares with the other loops
/// of its node.
public protocol EdgeHost: AnyObject {
  /// The monotonic time and the time of day of the current turn.
  var instant: Instant { get }
  var wallTime: WallTime { get }
  var runningTime: RunningInstant { get }
  /// The monotonic time at this moment, to measure work within a turn.
  func readClock() -> Instant

  func schedule(_ timer: TimerKey, at deadline: RunningInstant) -> TimerID
  func cancel(_ timer: TimerID)
  /// Requests another turn without sleeping.
  func requestImmediateTurn()
  /// Requests a turn at this time, which is less than a millisecond away. The turn that was requested before is no
  /// longer needed.
  func requestTurn(at deadline: Instant)

  /// Changes how many clients of a kind the node has, over all its event loops, and returns the new number.
  func changeClientCount(_ count: ClientCount, by change: Int) -> Int

  /// See `Machine`.
  func residentBytes() -> Int
  func containerBytes(ifLimitedTo limit: Int) -> Int?
  func releaseFreeMemory()
  /// An unpredictable number. A node takes it from the system's generator, the simulator from its seed.
  func randomNumber() -> UInt64
}

extension EdgeHost {
  public func containerBytes(ifLimitedTo limit: Int) -> Int? { nil }

  /// Uses a timer that the edge ignores.
  public func requestTurn(at deadline: Instant) {
    _ = schedule(TimerKey(PollToken(kind: EdgeLoop.turnTimer).rawValue), at: runningTime + (deadline - instant))
  }
}

/// The sockets of an edge's clients. Nodes provide real sockets, the simulator simulated ones.
///
/// A call costs a few nanoseconds more than a direct one. That is little compared with the system call behind it.
public protocol SocketHost: AnyObject {
  /// Starts reporting the socket's events to `EdgeLoop.socketReady`. Each change is reported once, so the edge reads
  /// and writes until a call would block. Returns false if the socket cannot be watched.
  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool
  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput
  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult
  /// Sends as many bytes of all parts as the socket accepts.
  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult
  /// How the client has identified itself when it connected, for example with a certificate; nil if it has not.
  func credentials(of socket: ClientSocket) -> Credentials?
  func isEncrypted(_ socket: ClientSocket) -> Bool
  /// The protocol that the client has chosen in its TLS handshake (ALPN); nil if it has named none.
  func applicationProtocol(of socket: ClientSocket) -> String?
  /// Why a TLS handshake that the client has begun is not complete; nil if there is none.
  func handshakeFailure(of socket: ClientSocket) -> String?
  /// The approximate extra memory that TLS holds for the client: an unfinished handshake, or records to send.
  func heldBytes(of socket: ClientSocket) -> Int
  /// Reads what a proxy sends before the TLS handshake.
  func receiveUnencrypted(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput
  /// Closes the sending direction.
  func finishSending(_ socket: ClientSocket)
  /// The number of sent bytes that the client has not received yet.
  func unacknowledgedBytes(of socket: ClientSocket) -> Int
  /// The memory that the kernel uses for the socket's unread input and unacknowledged output.
  func bufferedBytes(of socket: ClientSocket) -> Int
  /// Closes the socket. With `discardsOutput`, bytes that the client has not received are discarded.
  func close(_ socket: ClientSocket, discardsOutput: Bool)
}

extension SocketHost {
  public func credentials(of socket: ClientSocket) -> Credentials? { nil }
  public func heldBytes(of socket: ClientSocket) -> Int { 0 }
  public func bufferedBytes(of socket: ClientSocket) -> Int { 0 }
  public func isEncrypted(_ socket: ClientSocket) -> Bool { false }
  public func applicationProtocol(of socket: ClientSocket) -> String? { nil }
  public func handshakeFailure(of socket: ClientSocket) -> String? { nil }
  public func receiveUnencrypted(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    receive(from: socket, into: target)
  }
}

/// Identifies the socket of a client. On a node, this is a file descriptor.
public struct ClientSocket: Hashable, Sendable {
  public let rawValue: Int32
  public init(_ rawValue: Int32) { self.rawValue = rawValue }
}

/// What a node counts about its clients, over all its event loops.
public enum ClientCount: Int, CaseIterable, Sendable {
  case connections
  /// Connections beyond the limit that are only accepted for a health check.
  case reservedConnections
  /// The connections without a user, which can be closed to make room; see `ConnectionBudget.Place`.
  case pending, anonymous
  /// The memory that the process holds for all clients; see `MemoryBudgets`.
  case heldBytes
  /// The memory that the kernel holds for all clients; see `SocketMemory`.
  case socketBytes
}
