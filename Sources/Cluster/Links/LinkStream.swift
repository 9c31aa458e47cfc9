public import Core
public import Hosting

/// Opens streams to the cluster ports of other nodes. The owner of a `LinkPort` listens, and passes incoming streams to
/// `accepted`.
public protocol LinkNetwork: AnyObject {
  func connect(to address: SocketAddress) throws(LinkStreamError) -> any LinkStream
  /// The stream for a socket that the cluster port has accepted.
  func accept(_ socket: FileDescriptor) -> any LinkStream
  /// Takes over an open stream from the network of another event loop, which no longer watches or uses it.
  func adopt(_ stream: any LinkStream)
}

/// A stream of plain bytes to another node. It authenticates the peer and protects the bytes, so only members of the
/// cluster can read or write them.
public protocol LinkStream: AnyObject {
  /// The state of the stream. It can change in `handle` and in `receive`.
  var state: LinkStreamState { get }
  /// Starts to report the events of the stream with this token. Each change is reported once.
  func watch(_ token: PollToken) throws(LinkStreamError)
  func unwatch()
  /// Call this first for each event.
  func handle(_ readiness: Readiness) throws(LinkStreamError)
  /// Appends the bytes that have arrived, which can be none, or somewhat more than `limit`. Returns false if the next
  /// ones will cause an event. After an error, further calls discard the input until the peer closes the stream.
  func receive(into buffer: inout ByteBuffer, limit: Int) throws(LinkStreamError) -> Bool
  /// Returns how many bytes the open stream has taken. If it is 0, wait until the stream is reported as writable.
  func send(_ bytes: UnsafeRawBufferPointer) throws(LinkStreamError) -> Int
  /// The peer receives all bytes that the stream has taken, and then the end.
  func finishSending()
  func close()
}

public enum LinkStreamState: Sendable {
  case connecting
  /// The peer has not proved yet that it belongs to the cluster.
  case authenticating
  case open
}

/// Why a stream cannot be used. Each text is the end of a sentence for the operator.
public enum LinkStreamError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The peer or the network has ended the stream.
  case ended
  /// There is no connection.
  case unreachable(String)
  /// One side does not accept the other, for example because it has another secret. A retry will probably fail too.
  case refused(String)
  /// Bytes were changed in transit.
  case damaged(String)

  public var description: String {
    switch self {
    case .ended: "the connection ended"
    case .unreachable(let text), .refused(let text), .damaged(let text): text
    }
  }
}
