public import Access

/// How clients have connected. A `CarriedSocket` has the encryption and the credentials of its carrier.
public protocol SocketFacts: AnyObject {
  func isEncrypted(_ client: Client) -> Bool
  /// How the client has identified itself when it connected, for example with a certificate.
  func credentials(of client: Client) -> Credentials?
  /// The protocol that the client has chosen in its TLS handshake (ALPN).
  func applicationProtocol(of client: Client) -> String?
  func isCarried(_ client: Client) -> Bool
}
