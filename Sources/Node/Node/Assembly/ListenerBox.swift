internal import Hosting

/// Holds an acceptor, which cannot be copied, so that an array can store it.
final class ListenerBox {
  var acceptor: Acceptor

  init(_ listener: any Listener, rejectionResponse: [UInt8]) {
    acceptor = Acceptor(listener, rejectionResponse: rejectionResponse)
  }

  func close() { acceptor.source.close(acceptor.source.descriptor) }
}
