public import Core

/// A virtual socket inside another connection (its *carrier*), such as an HTTP/2 stream. The edge treats each one as a
/// separate client, so a slow stream is handled like a slow connection.
public protocol CarriedSocket: AnyObject {
  /// The client that uses this socket. The edge sets it before any other call. Report its events with `socketReady`.
  var client: SlotKey? { get set }
  var unsentBytes: Int { get }

  func receive(into target: inout MutableRawSpan) -> ClientInput
  /// Returns how many bytes were accepted; nil if the socket has ended.
  func send(_ bytes: RawSpan) -> Int?
  func finishSending()
  func close()
}

/// The result of reading from a client's socket.
public enum ClientInput: Hashable, Sendable {
  /// The number of bytes read. If `mayHaveMore`, read again; otherwise the poller reports the next input.
  case bytes(Int, mayHaveMore: Bool)
  case wouldBlock
  /// The client sends nothing more.
  case closed
  case failed
}

/// What happened to a socket. The bits are those of epoll.
public struct SocketEvents: OptionSet, Sendable {
  public let rawValue: UInt32
  public init(rawValue: UInt32) { self.rawValue = rawValue }

  public static let readable = SocketEvents(rawValue: 0x1)
  public static let writable = SocketEvents(rawValue: 0x4)
  public static let error = SocketEvents(rawValue: 0x8)
  /// Both directions are closed.
  public static let hangup = SocketEvents(rawValue: 0x10)
  /// The client sends nothing more. Its last bytes may still be unread.
  public static let peerFinished = SocketEvents(rawValue: 0x2000)
}
