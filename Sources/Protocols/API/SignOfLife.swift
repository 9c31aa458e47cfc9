internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer

/// `POST /v1/alive`: the client of an event stream shows that it is still there, and renews its token and grants.
enum SignOfLife {
  static func receive(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
    var stream: StreamID?
    var grants: [Bytes] = []
    let body = request.body
    try ReadParameters.forEachParameter(in: body.bytes) { name, value throws(Problem) in
      switch name {
      case "stream": stream = StreamID(value)
      case "grants": grants.append(Bytes(value))
      default: throw Problem(unknownParameter: name)
      }
    }
    guard let stream else {
      throw Problem(.badRequest, "Send {\"stream\":…} with the value from the notice 'ping' or 'auth-expires'.")
    }
    guard grants.count <= StreamRenewal.maximumGrants else {
      throw Problem(.badRequest, "Send at most \(StreamRenewal.maximumGrants) grants in one request.")
    }
    StreamRenewal.send(
      to: stream, grants: grants, with: request, then: request.onSuccess { request.respond(.noContent) })
  }
}
