internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// `GET /app/KEY?protocol=7`.
enum Handshake {
  /// The accepted protocol versions, which are all the same to a server. The Java library announces 5, and Pysher 6.
  private static let versions = 5...7

  /// Anybody can open a connection, so clients are anonymous until the application has signed something for them.
  static func authenticate(_ request: RequestHead) -> Credentials? {
    let key = request.path.dropFirst("/app/".count)
    guard let application = request.client.context.application(withKey: String(key)) else { return nil }
    return application.clientCredentials(application.keyProof, of: .anonymous)
  }

  static func open(_ request: Request, _ service: PusherService) throws(Problem) {
    let version = try request.requestHead.query()["protocol"]
    try request.upgrade(protocols: [], allowsCompression: false) { _, _ in
      guard let application = request.client.application else {
        return RefusedSession(.unknownApplication, .unknownKey, service)
      }
      guard let code = refusal(ofVersion: version) else { return PusherSession(service, application, request.client) }
      let detail = "The parameter protocol must be from \(versions.lowerBound) to \(versions.upperBound)."
      return RefusedSession(code, Problem(.badRequest, detail), service)
    }
  }

  private static func refusal(ofVersion text: String?) -> PusherCode? {
    guard let text else { return .missingVersion }
    guard let version = Int(text) else { return .invalidVersion }
    return versions.contains(version) ? nil : .unsupportedVersion
  }
}

/// Accepts a WebSocket only to send an error and close it, because a web page cannot see why an upgrade has failed.
private final class RefusedSession: ClientProtocol {
  let profile: ClientProfile
  private let code: PusherCode
  private let problem: Problem

  init(_ code: PusherCode, _ problem: Problem, _ service: PusherService) {
    profile = ClientProfile(service.transport)
    self.code = code
    self.problem = problem
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }

  func handle(_ event: ClientEvent, _ client: Client) {
    guard case .started = event else { return client.handleByDefault(event) }
    client.close(with: code, client.recorded(problem).detail)
  }
}
