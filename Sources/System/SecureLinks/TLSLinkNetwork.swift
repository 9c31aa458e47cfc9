public import Hosting
public import Links
internal import Linux
public import Sealing
public import TLS

/// Gives links TCP connections with TLS 1.3. Only one event loop may use it.
public final class TLSLinkNetwork: LinkNetwork {
  /// How much unsent data the kernel accepts per connection (`TCP_NOTSENT_LOWAT`). An urgent message waits behind it.
  private static let unsentInKernel = 128 << 10
  /// The most bytes that one call takes from a socket.
  static let receiveBytes = 256 << 10

  let loop: any LoopControl
  let records = TLSRecords()
  /// Encrypted bytes, valid within one call.
  let received = UnsafeMutableRawBufferPointer.allocate(byteCount: TLSLinkNetwork.receiveBytes, alignment: 64)
  private let secretContext: TLSLinkContext
  private let certificateContext: () -> TLSLinkContext?

  /// `certificates` returns the context with the node's current certificate; nil if links use the secret.
  public init(secret: ClusterSecret, loop: any LoopControl, certificates: @escaping () -> TLSLinkContext?) {
    self.loop = loop
    secretContext = TLSLinkContext(secret)
    certificateContext = certificates
  }

  deinit { received.deallocate() }

  var context: TLSLinkContext { certificateContext() ?? secretContext }

  static var options: SocketOptions {
    var options = SocketOptions()
    options.unsentLowWater = unsentInKernel
    return options
  }

  public func connect(to address: SocketAddress) throws(LinkStreamError) -> any LinkStream {
    switch TCPConnector.connect(to: address) {
    case .pending(let socket), .connected(let socket): return TLSLinkStream(socket, isAccepted: false, self)
    case .failed(let error): throw .unreachable("\(error)")
    }
  }

  public func accept(_ socket: FileDescriptor) -> any LinkStream { TLSLinkStream(socket, isAccepted: true, self) }

  public func adopt(_ stream: any LinkStream) {
    guard let stream = stream as? TLSLinkStream else { preconditionFailure("all streams of a node are of one kind") }
    stream.move(to: self)
  }
}
