internal import Access
internal import Core
internal import EdgeKit

/// Renews the token of an event stream. The client cannot send on the stream, so it sends the new token in a separate
/// request.
///
/// That request names the stream by a secret number. Naming it by the old token would also renew the stream of anyone
/// who had stolen that token.
final class RenewalService: EdgeService, RenewalCommands {
  unowned let edge: EdgeLoop
  private let digestKey: Bytes
  /// Event streams that were told that their token expires, by their number, and the new token if it has not been
  /// checked yet.
  private var renewals: [UInt64: (connection: SlotKey, token: Bytes?)] = [:]

  init(_ edge: EdgeLoop, digestKey: Bytes) {
    self.edge = edge
    self.digestKey = digestKey
  }

  func expectToken(for client: Client) -> UInt64 {
    let number = streamNumber(of: client)
    renewals[number] = (client.key, nil)
    return number
  }

  private func streamNumber(of client: Client) -> UInt64 {
    CredentialDigest(.token(Bytes("stream \(client.key.index) \(client.key.generation)")), key: digestKey).number
  }

  func discardToken(of client: Client) { renewals[streamNumber(of: client)]?.token = nil }

  func replaceToken(ofStream number: UInt64, by token: Bytes) { renewals[number]?.token = token }

  /// Runs once a second. A token is tried until the operator's application has answered. A refused token changes
  /// nothing.
  func renewStreams() {
    for (number, renewal) in renewals {
      guard let connection = connections[renewal.connection], !connection.isClosed else {
        renewals[number] = nil
        continue
      }
      guard let token = renewal.token, let result = edge.access.authenticate(connection, with: .token(token)) else {
        continue
      }
      renewals[number]?.token = nil
      // A refusal is recorded, and the stream waits for another token.
      do { try edge.access.renew(connection, with: result) } catch { continue }
      renewals[number] = nil
      edge.access.enforce(on: connection)
    }
  }
}
