public import Core

/// The result of one attempt to accept a connection.
public enum AcceptResult: Hashable, Sendable {
  case connection(FileDescriptor, SocketAddress)
  case wouldBlock
  /// The process or the system has no free file descriptors.
  case outOfDescriptors(SystemError)
  /// The client aborted the connection before it was accepted. Other connections may be waiting.
  case aborted
  case failed(SystemError)
}

/// What an `Acceptor` needs from a listener. Tests use an implementation that runs out of file descriptors on demand.
public protocol AcceptSource {
  /// The descriptor to watch for new connections.
  var descriptor: FileDescriptor { get }
  func accept() -> AcceptResult
  /// Opens a descriptor that only reserves a number.
  func openReserve() -> FileDescriptor?
  func close(_ descriptor: FileDescriptor)
  /// Sends a last response to a connection that cannot be served, and closes it.
  func reject(_ connection: FileDescriptor, sending response: [UInt8])
}

/// Accepts connections from one listener. It limits the number per turn and never causes a busy loop.
///
/// Without a free file descriptor, a waiting connection can be neither accepted nor rejected, and a level-triggered
/// listener would wake the loop continuously. The acceptor therefore keeps one descriptor in reserve. If there are no
/// others, it closes the reserve, accepts and rejects one connection, opens the reserve again, and stops accepting for
/// a while.
public struct Acceptor: ~Copyable {
  /// The maximum number of connections per turn. The others are accepted in the next turn, after other events.
  public static var maximumPerTurn: Int { 256 }
  /// How long accepting is paused.
  public static var pauseDuration: TimeSpan { .milliseconds(100) }

  public enum Outcome: Hashable, Sendable {
    /// No more connections are waiting.
    case drained
    /// More connections may be waiting. The level-triggered listener reports them in the next turn.
    case reachedLimit
    /// Accepting is paused because of this error, until `resume` is called. Log it once.
    case paused(SystemError)
  }

  public let source: any AcceptSource
  /// The response to a rejected connection, in the listener's protocol. If it is empty, the connection is closed
  /// without a response.
  private let rejectionResponse: [UInt8]
  private var reserve: FileDescriptor?
  /// The number of accepted connections.
  public private(set) var accepted = 0
  /// The number of connections that were rejected because there was no free descriptor.
  public private(set) var rejected = 0
  /// When accepting resumes, or nil if it is not paused.
  public private(set) var pausedUntil: Instant?

  public init(_ source: any AcceptSource, rejectionResponse: [UInt8] = []) {
    self.source = source
    self.rejectionResponse = rejectionResponse
    reserve = source.openReserve()
  }

  deinit { if let reserve { source.close(reserve) } }

  /// Accepts waiting connections, up to the limit for one turn, and passes each one to `handle`.
  public mutating func accept(now: Instant, _ handle: (FileDescriptor, SocketAddress) -> Void) -> Outcome {
    // Counts attempts, so that aborted connections cannot block the loop either.
    for _ in 0..<Acceptor.maximumPerTurn {
      switch source.accept() {
      case .connection(let connection, let peer):
        accepted += 1
        handle(connection, peer)
      case .wouldBlock: return .drained
      case .aborted: continue
      case .outOfDescriptors(let error):
        rejectOne()
        return pauseAccepting(now: now, error)
      case .failed(let error): return pauseAccepting(now: now, error)
      }
    }
    return .reachedLimit
  }

  /// Resumes accepting after a pause.
  public mutating func resume() {
    pausedUntil = nil
    if reserve == nil { reserve = source.openReserve() }
  }

  private mutating func pauseAccepting(now: Instant, _ error: SystemError) -> Outcome {
    pausedUntil = now + Acceptor.pauseDuration
    return .paused(error)
  }

  private mutating func rejectOne() {
    guard let held = reserve.take() else { return }
    source.close(held)
    if case .connection(let connection, _) = source.accept() {
      rejected += 1
      source.reject(connection, sending: rejectionResponse)
    }
    reserve = source.openReserve()
  }
}
