internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// An event stream whose response is held back until the node knows whether its topics are closed.
///
/// An `EventSource` reconnects whenever its stream ends, and only the status 204 stops it. The node must therefore know
/// whether there is anything to send before it sends the status.
final class StartingStream: RequestProtocol {
  /// After this time, the response begins without an answer of the shards.
  private static let longestWait = TimeSpan.milliseconds(500)

  let request: Request
  let profile: ClientProfile
  private let beginResponse: () -> Void

  /// `beginResponse` must let the client speak the protocol of the stream.
  init(_ request: Request, beginResponse: @escaping () -> Void) {
    self.request = request
    profile = ClientProfile(request.client.session.profile.transport)
    self.beginResponse = beginResponse
  }

  func wait() {
    request.client.speak(self)
    request.client.setTimer(after: Self.longestWait)
  }

  func begin() {
    request.client.clearTimer()
    beginResponse()
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: begin()
    case .drain, .accessEnded:
      begin()
      client.session.handle(event, client)
    default: handleWhileWaiting(event, client)
    }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    // The edge reports `outputBegins` before it writes anything, and that begins the response. So if `closed` is the first
    // event, all topics are closed and nothing is left to send.
    if case .closed = event { return request.respond(.noContent) }
    begin()
    client.session.handle(event, client)
  }
}
