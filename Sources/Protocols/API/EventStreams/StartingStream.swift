internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// An event stream whose response has not begun, because its topics may be closed.
///
/// An `EventSource` reconnects when its stream ends, whatever the reason. Only the status 204 tells it that nothing
/// follows. So the node finds out first whether there is anything to send.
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
