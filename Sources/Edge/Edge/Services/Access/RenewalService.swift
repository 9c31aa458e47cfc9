internal import Access
internal import Core
internal import EdgeKit

/// Renews the token of an event stream. The client cannot send on the stream, so it sends the new token in a separate
/// request, with a `StreamID`.
final class RenewalService: EdgeService, RenewalCommands {
  unowned let edge: EdgeLoop
  private let digestKey: Bytes
  /// The new tokens that wait for the answer of the operator's application.
  private var uncheckedTokens: [SlotKey: Bytes] = [:]

  init(_ edge: EdgeLoop, digestKey: Bytes) {
    self.edge = edge
    self.digestKey = digestKey
  }

  func streamID(of client: Client) -> StreamID {
    let digest = CredentialDigest(.token(Bytes("stream \(client.key.index) \(client.key.generation)")), key: digestKey)
    return StreamID(node: settings.nodeName, connection: client.key, secret: digest.number)
  }

  func client(of stream: StreamID) -> Client? {
    guard let connection = connections[stream.connection], connection.connectedAt != nil else { return nil }
    return streamID(of: connection) == stream ? connection : nil
  }

  func discardToken(of client: Client) { uncheckedTokens[client.key] = nil }

  func replaceToken(of client: Client, by token: Bytes) {
    let connection = client.connection
    uncheckedTokens[connection.key] = token
    guard let result = edge.access.authenticate(connection, with: .token(token)) else { return }
    uncheckedTokens[connection.key] = nil
    if case .accepted(let access) = result, access === connection.access { return }
    // A refusal is recorded, and the stream waits for another token.
    do { try edge.access.renew(connection, with: result) } catch { return }
    edge.access.enforce(on: connection)
  }

  /// Runs once a second. A token is tried until the operator's application has answered.
  func renewStreams() {
    for (key, token) in exchange(&uncheckedTokens, with: [:]) {
      if let connection = connections[key], !connection.isClosed { replaceToken(of: connection, by: token) }
    }
  }
}
