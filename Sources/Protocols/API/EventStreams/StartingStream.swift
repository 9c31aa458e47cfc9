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
  private let stream: EventStreamProtocol
  private let began: () -> Void

  init(_ request: Request, _ stream: EventStreamProtocol, began: @escaping () -> Void) {
    self.request = request
    profile = ClientProfile(request.client.session.profile.transport)
    self.stream = stream
    self.began = began
  }

  func wait() {
    request.client.speak(self)
    request.client.setTimer(after: Self.longestWait)
  }

  func begin() {
    request.client.clearTimer()
    stream.begin(request)
    began()
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: begin()
    case .drain, .accessEnded:
      begin()
      stream.handle(event, client)
    default: handleWhileWaiting(event, client)
    }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    if case .closed = event { return request.respond(.noContent) }
    begin()
    stream.handle(event, client)
  }
}
