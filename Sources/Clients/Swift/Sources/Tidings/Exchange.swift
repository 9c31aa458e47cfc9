import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// An event of a stream of Server-Sent Events.
struct ServerSentEvent: Sendable {
  var id: String?
  var type: String?
  var data: Data?
  var retry: Duration?

  /// After `revoked`, the stream would continue without some topics, and its cursor would pass their messages. A new
  /// request is refused, or renews the token and the grants.
  var asksToReconnect: Bool { type == "tidings.reconnect" || type == "tidings.revoked" }

  /// Whether this is a notice of the node, and not a message such as `tidings.removed`. A newer node can have more kinds.
  var isNotice: Bool {
    get throws {
      struct Fields: Decodable { let position: String? }
      guard type?.hasPrefix("tidings.") == true, let data else { return false }
      do { return try JSONDecoder().decode(Fields.self, from: data).position == nil } catch DecodingError.typeMismatch {
        return true
      }
    }
  }
}

/// One request and its response. Releasing it ends the request.
final class Exchange: Sendable {
  enum Part: Sendable {
    case event(ServerSentEvent)
    /// The complete response, if it is not a stream.
    case response(HTTPURLResponse, Data)
  }

  /// The stream was ended because `maximumWaitingEvents` wait for the application.
  /// `URLSession` on Linux cannot pause a response.
  struct OverflowError: Error {}

  /// The log keeps the rest for a slow application. Current values do not count, because there is no cursor among them
  /// to resume at.
  static let maximumWaitingEvents = 1_000
  /// A compressed stream arrives faster than any application reads it, and ends by itself. Ending it earlier would
  /// download its events twice, so it may continue until they have this size.
  static let maximumUnpackedBytes = 4 << 20
  /// A page of history can be one message of the largest size that a node allows, in base64. The rest of a longer
  /// response is ignored.
  static let maximumBodyBytes = 128 << 20

  private let parts: AsyncThrowingStream<Part, any Error>
  private let task: URLSessionDataTask
  private let lease: Sessions.Lease
  private let wait: PathWatch.Wait

  /// Sends a request on the shared session, or on a leased one.
  init(_ request: URLRequest, watch: PathWatch, lease: Sessions.Lease = Sessions.delegate.shared) {
    let task = lease.session.dataTask(with: request)
    let (parts, continuation) = AsyncThrowingStream.makeStream(of: Part.self)
    // This runs under the lock of the cancelled Swift task. On Linux, `cancel` waits for the session's queue, which may
    // be waiting for that lock to report a broken connection.
    continuation.onTermination = { if case .cancelled = $0 { Task { task.cancel() } } }
    self.parts = parts
    self.task = task
    self.lease = lease
    Sessions.delegate.start(task, Receiver(parts: continuation))
    wait = watch.add {
      continuation.finish(throwing: PathWatch.ChangedError())
      task.cancel()
    }
  }

  /// Sends a request whose response can be endless.
  static func stream(_ request: URLRequest, watch: PathWatch) async throws -> Exchange {
    #if canImport(FoundationNetworking)
    // On Linux, URLSession keeps a core busy for as long as the first request of a connection runs, because it
    // continues to watch whether the socket is writable. So a short request opens the connection, in a session where no
    // other request can take it.
    let lease = Sessions.Lease()
    var opener = request
    opener.httpMethod = "OPTIONS"
    opener.httpBody = nil
    opener.timeoutInterval = Transport.requestTimeout
    _ = try await Exchange(opener, watch: watch, lease: lease).next()
    return Exchange(request, watch: watch, lease: lease)
    #else
    return Exchange(request, watch: watch)
    #endif
  }

  /// Ends the request. A task that waits in `next` gets an error.
  func cancel() { task.cancel() }

  /// Returns the next part, or nil at the end. Cancelling the calling task ends the request.
  func next() async throws -> Part? {
    for try await part in parts {
      if case .event(let event) = part, event.id != nil { Sessions.delegate.countTaken(event, of: task) }
      return part
    }
    try Task.checkCancellation()
    return nil
  }
}

/// Turns the bytes of a response into the parts of its exchange.
struct Receiver {
  let parts: AsyncThrowingStream<Exchange.Part, any Error>.Continuation
  var waitingEvents = 0
  var waitingBytes = 0
  /// The incomplete line of a stream, or the body of another response.
  var buffer = Data()
  var event = ServerSentEvent()

  /// Returns false if the request must be ended.
  mutating func receive(_ data: Data, of response: URLResponse?) -> Bool {
    guard Receiver.isStream(response) else {
      buffer.append(data.prefix(Exchange.maximumBodyBytes - buffer.count))
      return true
    }
    var rest = data
    while let end = rest.firstIndex(of: UInt8(ascii: "\n")) {
      handle(line: buffer + rest[..<end])
      buffer = Data()
      rest = rest[(end + 1)...]
    }
    buffer.append(rest)
    if waitingEvents < Exchange.maximumWaitingEvents { return true }
    let isCompressed = (response as? HTTPURLResponse)?.value(forHTTPHeaderField: "Content-Encoding") != nil
    if isCompressed, waitingBytes < Exchange.maximumUnpackedBytes { return true }
    parts.finish(throwing: Exchange.OverflowError())
    return false
  }

  func complete(_ response: URLResponse?, error: (any Error)?) {
    // The status of a refusal counts even if the task fails: on Linux, URLSession cancels a task whose challenge it
    // cannot answer.
    if let response = response as? HTTPURLResponse, !Receiver.isStream(response),
      error == nil || response.statusCode >= 300
    {
      parts.yield(.response(response, buffer))
    }
    parts.finish(throwing: error)
  }

  mutating func count(_ event: ServerSentEvent, times factor: Int) {
    waitingEvents += factor
    waitingBytes += factor * (event.data?.count ?? 0)
  }

  private static func isStream(_ response: URLResponse?) -> Bool {
    (response as? HTTPURLResponse)?.statusCode == 200 && response?.mimeType == "text/event-stream"
  }

  private mutating func handle(line: Data) {
    if line.isEmpty {
      if event.id != nil { count(event, times: 1) }
      // Heartbeats must not fill the buffer of an application that does not read.
      if event.id != nil || event.data != nil { parts.yield(.event(event)) }
      event = ServerSentEvent()
      return
    }
    let name = line.prefix { $0 != UInt8(ascii: ":") }
    let value = line.dropFirst(name.count + 1).drop { $0 == UInt8(ascii: " ") }
    switch String(decoding: name, as: UTF8.self) {
    case "id": event.id = String(decoding: value, as: UTF8.self)
    case "event": event.type = String(decoding: value, as: UTF8.self)
    case "data": event.data = event.data.map { $0 + [UInt8(ascii: "\n")] + value } ?? Data(value)
    // This line counts at once: it begins each stream, and the first empty line may follow much later.
    case "retry":
      parts.yield(
        .event(ServerSentEvent(retry: UInt32(String(decoding: value, as: UTF8.self)).map { .milliseconds($0) })))
    default: break
    }
  }
}
