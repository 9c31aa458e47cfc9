internal import Core
internal import EdgeKit

/// The protocol of a connection that is being closed. It discards all input while the remaining output is sent.
final class ClosingProtocol: ClientProtocol {
  let profile: ClientProfile

  init(_ transport: Transport) { profile = ClientProfile(transport, traits: .discardsInput) }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { false }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .drain: break
    // A client that has only closed its sending side still reads the last response.
    case .inputEnded where !client.output.isEmpty: break
    case .timer:
      let connection = client.connection
      if connection.edge.isMakingProgress(connection) { client.setTimer(after: .seconds(1)) } else { client.close() }
    default: client.handleByDefault(event)
    }
  }
}
