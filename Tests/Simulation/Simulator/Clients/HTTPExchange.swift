internal import Core
internal import HTTP
internal import JSON

/// The client's side of an HTTP connection: decodes the responses, however they are split.
struct HTTPExchange: ~Copyable {
  enum Step {
    case needMore
    case head(status: Int)
    case body(Bytes)
    case end
  }

  private var decoder = HTTPResponseDecoder()
  private var head = HTTPResponseHead()
  /// The bytes of the last head.
  private var headBytes = Bytes()
  /// Received bytes that are not decoded yet. After an upgrade, they belong to the new protocol.
  var input = ByteBuffer()

  mutating func receive(_ bytes: Bytes) { input.append(bytes) }

  mutating func next() throws(CheckError) -> Step {
    // The input is moved out, because the decoder changes while it reads it.
    var pending = ByteBuffer()
    swap(&pending, &input)
    let step = decoder.next(pending.bytes, head: &head)
    var result = Step.needMore
    var consumedCount = 0
    switch step {
    case .needMore: break
    case .head(let consumed):
      consumedCount = consumed
      headBytes = Bytes(copying: pending.bytes.extracting(0..<consumed))
      result = .head(status: head.status)
    case .body(let range, let consumed):
      consumedCount = consumed
      result = .body(Bytes(copying: pending.bytes.extracting(range)))
    case .end(let consumed):
      consumedCount = consumed
      result = .end
    case .failure(let failure): throw CheckError("received an invalid HTTP response: \(failure)")
    }
    pending.removeFirst(consumedCount)
    swap(&pending, &input)
    return result
  }

  /// The value of a header of the last response. `name` must be in lower case.
  func header(_ name: StaticString) -> String? {
    head.fields.first(named: name, in: headBytes.bytes).map { headBytes.bytes.text($0) }
  }

  static func request(
    _ method: String, _ target: String, _ headers: [String] = [], body: String = "", as user: String? = nil
  ) -> Bytes {
    var text = "\(method) \(target) HTTP/1.1\r\nHost: localhost\r\n"
    if !headers.contains(where: { $0.hasPrefix("Authorization:") }) {
      text += "Authorization: Bearer \(user.map(SimulatedUsers.token(of:)) ?? SimulatedUsers.applicationToken)\r\n"
    }
    for header in headers { text += header + "\r\n" }
    if !body.isEmpty { text += "Content-Length: \(body.utf8.count)\r\n" }
    return Bytes(text + "\r\n" + body)
  }
}

/// One request at a time, with its complete response.
struct HTTPCall: ~Copyable {
  private var exchange = HTTPExchange()
  private var status = 0
  private var body = ByteBuffer()

  /// The value of a header of the last response. `name` must be in lower case.
  func header(_ name: StaticString) -> String? { exchange.header(name) }

  /// Returns the response if it is complete.
  mutating func receive(_ bytes: Bytes) throws(CheckError) -> (status: Int, body: Bytes)? {
    exchange.receive(bytes)
    while true {
      switch try exchange.next() {
      case .needMore: return nil
      case .head(let status): self.status = status
      case .body(let bytes): body.append(bytes)
      case .end:
        var complete = ByteBuffer()
        swap(&complete, &body)
        return (status, complete.freeze())
      }
    }
  }
}

/// Reads the JSON that clients receive.
enum ReceivedJSON {
  /// The members of an object. Strings are decoded; everything else is the text of its value.
  static func members(of text: Bytes) throws(CheckError) -> [String: String] {
    var found: [String: String] = [:]
    do throws(JSONError) {
      var members = JSONObjectReader(text.bytes)
      while let member = try members.next() {
        let name = try JSONText.name(of: member, in: text.bytes)
        found[name] =
          member.kind == .string ? try JSONText.string(text.bytes, member.value) : text.bytes.text(member.value)
      }
      return found
    } catch { throw CheckError("received invalid JSON: \(error.description) in \(text.text)") }
  }

  static func elements(of text: String) throws(CheckError) -> [Bytes] {
    let bytes = Bytes(text)
    var found: [Bytes] = []
    do throws(JSONError) {
      var elements = JSONArrayReader(bytes.bytes)
      while let element = try elements.next() { found.append(bytes.slice(element.range)) }
      return found
    } catch { throw CheckError("received invalid JSON: \(error.description) in \(text)") }
  }

  static func cursor(_ text: String) throws(CheckError) -> Cursor {
    do throws(CursorError) { return try Cursor(parsing: text) } catch {
      throw CheckError("received the invalid cursor '\(text)'")
    }
  }

  /// Whether this message of a WebSocket asks the client to subscribe again, for example because the node has missed a split.
  static func asksToTryAgain(_ members: [String: String]) -> Bool { members["code"] == "unavailable" }

  static func position(_ text: String) throws(CheckError) -> Position {
    let parts = text.split(separator: ".")
    guard parts.count == 2, let shard = UInt16(parts[0]), let offset = UInt64(parts[1]) else {
      throw CheckError("received the invalid position '\(text)'")
    }
    return Position(ShardID(shard), Offset(offset))
  }
}
