internal import Edge
internal import Hosting

/// Holds an acceptor, which cannot be copied, so that an array can store it.
final class ListenerBox {
  var acceptor: Acceptor
  let clientProtocol: ListenerProtocol
  let isEncrypted: Bool

  static let busyResponse = Array("HTTP/1.1 503 Service Unavailable\r\nRetry-After: 5\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".utf8)

  init(_ listener: any Listener, rejectionResponse: [UInt8]) {
    acceptor = Acceptor(listener, rejectionResponse: rejectionResponse)
    clientProtocol = .http
    isEncrypted = false
  }

  /// MQTT has no response for "busy" before the client has sent CONNECT, and TLS none before the handshake, so the connection is only closed.
  init(_ client: ClientListener) {
    let hasResponse = client.speaks == .http && !client.isEncrypted
    acceptor = Acceptor(client.listener, rejectionResponse: hasResponse ? ListenerBox.busyResponse : [])
    clientProtocol = client.speaks
    isEncrypted = client.isEncrypted
  }

  func close() { acceptor.source.close(acceptor.source.descriptor) }
}
