internal import Core
internal import HTTP
internal import JSON

/// Collects lines of input into one publish request. Each line becomes one message, encoded as a line of NDJSON.
struct LineBatch: ~Copyable {
  /// The largest body of a request, half of what a node accepts by default. A single line may be longer.
  static let maximumBytes = 512 << 10
  static let maximumLines = 1000

  let options: PublishOptions
  /// If set, each line gets its own idempotency key with this prefix, so that a batch can be sent again if its result
  /// is unknown.
  private let keyPrefix: String?
  private(set) var body = ByteBuffer()
  /// The input line number of each message in the batch.
  private(set) var lineNumbers: [Int] = []

  init(_ options: PublishOptions, keyPrefix: String?) {
    self.options = options
    self.keyPrefix = keyPrefix
  }

  enum AddResult: Equatable {
    case added
    /// The batch is full: send it, then add the line again.
    case full
    /// The line is not valid. The value is the reason.
    case invalid(String)
  }

  mutating func add(_ line: UnsafeRawBufferPointer, number: Int) -> AddResult {
    guard lineNumbers.count < LineBatch.maximumLines else { return .full }
    do { try options.check(line.bytes) } catch { return .invalid(error.description) }
    let previousCount = body.count
    if options.linesAreEvents {
      guard append(event: line, number) else { return .invalid("not an event: an event is a JSON object with a topic") }
    } else {
      encode(line, number)
    }
    if body.count > LineBatch.maximumBytes, !lineNumbers.isEmpty {
      body.truncate(to: previousCount)
      return .full
    }
    lineNumbers.append(number)
    return .added
  }

  mutating func removeAll() {
    body.removeAll()
    lineNumbers.removeAll(keepingCapacity: true)
  }

  /// Appends an event unchanged, except that it gets a key if it has none. Returns false if the line is not an event.
  private mutating func append(event line: UnsafeRawBufferPointer, _ number: Int) -> Bool {
    guard let start = line.firstIndex(where: { $0 > 0x20 }), let end = line.lastIndex(where: { $0 > 0x20 }),
      line[start] == UInt8(ascii: "{")
    else {
      return false
    }
    var hasKey = false
    var hasTopic = false
    do throws(JSONError) {
      var members = JSONObjectReader(line.bytes, in: start..<end + 1)
      while let member = try members.next() {
        switch try JSONText.name(of: member, in: line.bytes) {
        case "key": hasKey = true
        case "topic": hasTopic = true
        default: break
        }
      }
    } catch { return false }
    guard hasTopic else { return false }
    body.appendObject { json in
      json.members(of: Bytes(copying: UnsafeRawBufferPointer(rebasing: line[start...end])))
      if !hasKey, let keyPrefix { json.member("key", "\(keyPrefix)-\(number)") }
    }
    body.append("\n")
    return true
  }

  private mutating func encode(_ line: UnsafeRawBufferPointer, _ number: Int) {
    let contentType = options.contentType(of: line.bytes)
    let isJSON = PublishOptions.isJSON(contentType)
    body.appendObject { json in
      json.member("topic", options.topic)
      if let type = options.eventType { json.member("type", type) }
      json.member("datacontenttype", contentType)
      if options.retain { json.member("retain", true) }
      if !options.isStored { json.member("stored", false) }
      if let span = options.timeToLive { json.member("ttl", span) }
      if let keyPrefix { json.member("key", "\(keyPrefix)-\(number)") }
      // The node treats a string in `data` as text, so a payload that is a JSON string is sent as base64.
      if isJSON, line.first(where: { $0 > 0x20 }) != UInt8(ascii: "\"") {
        json.value("data") { $0.append(compacting: line.bytes) }
      } else if !isJSON, UTF8Validator.isValid(line.bytes) {
        json.member("data", text: line.bytes)
      } else {
        json.plainText("data_base64") { Base64.append(encoded: line.bytes, into: &$0) }
      }
    }
    body.append(UInt8(ascii: "\n"))
  }

  /// Returns the request that publishes the batch. The batch keeps its lines until `removeAll`.
  func request() -> ClientRequest {
    var request = ClientRequest(.post, "/v1/publish")
    request.headers.append(("Content-Type", "application/x-ndjson"))
    if !options.waitsForCommit { request.headers.append(("Tidings-Ack", "none")) }
    request.headers += options.propertyHeaders
    request.body = Bytes(copying: body.bytes)
    return request
  }
}

/// The response to a batch: which messages were not published, and why.
struct BatchResponse {
  /// The failed messages, by their index in the batch.
  var failures: [(index: Int, reason: String)] = []

  /// Parses the results, which are in the order of the messages. They are an array, or an object with the array as its
  /// member `results`. A result with an `error`, or with a `status` of 400 or more, is a failure.
  init(_ response: ClientResponse, expecting count: Int) throws(ClientError) {
    let document: JSONValue
    do throws(JSONError) {
      document = try JSONValue(parsing: response.body.bytes)
    } catch {
      guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
      throw .malformedResponse("\(error)")
    }
    guard let results = document.array ?? document["results"]?.array else {
      guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
      throw .malformedResponse("it has no list of results")
    }
    guard results.count == count else {
      throw .malformedResponse("\(results.count) results for \(count) messages")
    }
    for (index, result) in results.enumerated() {
      let error = result["error"]
      guard error != nil || result["status"]?.integer.map({ $0 >= 400 }) == true else { continue }
      let detail = error?.string ?? error?["detail"]?.string ?? result["detail"]?.string ?? error?["title"]?.string
      let isOutcomeUnknown = error?["outcome"]?.string == "unknown"
      let reason =
        (detail ?? result["title"]?.string ?? "not published")
        + (isOutcomeUnknown ? " The message may have been published." : "")
      failures.append((result["index"]?.integer ?? index, reason))
    }
  }
}
