internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Security
internal import ShardAPI

/// The Durable Streams protocol: another view of the same topics. What is written here is read over every other
/// protocol, and the reverse.
public struct DurableStreamsPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let (http, service): (HTTPService, StreamService) = (registry.service(), StreamService(registry))
    // The protocol's own examples use `/v1/stream/`.
    for pattern in ["/v1/streams/*", "/v1/stream/*"] {
      http.add([.get, .head, .post, .put, .delete], pattern, [], service.handle)
    }
    http.allowedHeaders += [
      "Stream-Closed", "Stream-Expires-At", "Stream-Fork-Offset", "Stream-Fork-Sub-Offset", "Stream-Forked-From",
      "Stream-Seq", "Stream-TTL", "Producer-Epoch", "Producer-Id", "Producer-Seq",
    ]
  }
}

/// The state that all Durable Streams requests of an event loop share, and the entry point for each request.
final class StreamService {
  let forkMemory = ForkMemory()
  let longPolls, events: Transport
  let authority: any NodeAuthority

  init(_ registry: Registry) {
    authority = registry.actAsNode()
    longPolls = registry.transport("longpoll")
    events = registry.transport("sse")
  }

  fileprivate func handle(_ http: Request) throws(Problem) {
    let request = StreamRequest(http, self, topic: try http.name())
    do throws(Problem) { try start(request, http) } catch { request.respond(error) }
  }

  private func start(_ request: StreamRequest, _ http: Request) throws(Problem) {
    let head = http.head
    let client = http.client
    let topic = request.topic
    if let problem = Topic.validationError(topic.bytes) {
      throw Problem(.badRequest, "Invalid topic: \(problem.description).")
    }
    if head.method == .get || head.method == .head {
      return head.method == .get ? request.get(StreamQuery(head.query, http.headSpan)) : request.describe()
    }
    // Properties are refused, because a stream's record stores its `TopicChange` in the field for properties.
    guard try http.properties().isOnlyTraceContext else {
      throw Problem(
        .badRequest, "The messages of a durable stream have no properties. Publish this one to /v1/topics/{topic}.")
    }
    if topic.withUnsafeBytes(Topic.isSystem) {
      throw Problem(.forbidden, "Names that begin with '$' are reserved for the system.")
    }
    guard head.method == .post || client.allows(.manage, topic) else {
      throw client.accessProblem("Creating or deleting a topic needs the permission 'manage'.", topic: topic)
    }
    if head.method == .delete { return request.delete(isForced: StreamQuery(head.query, http.headSpan).isForced) }
    guard client.allows(.publish, topic) else {
      throw client.accessProblem("You may not write to this stream.", topic: topic)
    }
    let headers = try StreamHeaders.read(head, http.headSpan).get()
    // `Stream-Seq` needs `manage`, because one writer could lock out all others by sending a high sequence.
    guard (!headers.closes && headers.sequence == nil) || client.allows(.manage, topic) else {
      throw client.accessProblem("Stream-Closed or Stream-Seq needs the permission 'manage'.", topic: topic)
    }
    if head.method == .post { return request.append(headers, http.body) }
    if let source = headers.forkedFrom, !client.allows(.subscribe, source) {
      throw client.accessProblem("You may not read the stream that you want to fork.", topic: source)
    }
    // The address of the stream, as the client knows it.
    let scheme = http.field(.xForwardedProto) ?? (client.context.socketFacts.isEncrypted(client) ? "https" : "http")
    request.create(
      headers, http.body,
      url: "\(scheme)://\(head.authority.map { http.headSpan.text($0) } ?? "localhost")\(http.headSpan.text(head.path))"
    )
  }
}
