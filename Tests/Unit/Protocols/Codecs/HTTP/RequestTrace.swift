import Core
import HTTP
import TestSupport

/// The results of decoding some bytes, as values that can be compared.
enum Outcome: Equatable {
  case head(String)
  case byte(UInt8)
  case end
  case failure(HTTPDecodeError)
}

/// Decodes requests as a connection would and records the results.
func decodeRequests(_ pieces: [[UInt8]], limits: HTTPLimits = .standard) -> [Outcome] {
  var decoder = HTTPRequestDecoder(limits: limits)
  var head = HTTPRequestHead()
  var outcomes: [Outcome] = []
  CodecVerifier.feed(pieces) { input in
    switch decoder.next(input, head: &head) {
    case .needMore: return .needMore
    case .head(let consumed):
      outcomes.append(.head(describe(head, input)))
      return .consumed(consumed)
    case .body(let range, let consumed):
      outcomes += range.map { .byte(input.byte(at: $0)) }
      return .consumed(consumed)
    case .end(let consumed):
      outcomes.append(.end)
      return .consumed(consumed)
    case .failure(let failure):
      outcomes.append(.failure(failure))
      return .stop
    }
  }
  return outcomes
}

func decodeRequests(_ text: String, limits: HTTPLimits = .standard) -> [Outcome] {
  decodeRequests([Array(text.utf8)], limits: limits)
}

/// Decodes one head and passes it to `body`, together with the bytes.
func withHead<R>(_ text: String, _ body: (HTTPRequestHead, RawSpan) throws -> R) throws -> R {
  let bytes = Array(text.utf8)
  var decoder = HTTPRequestDecoder()
  var head = HTTPRequestHead()
  guard case .head = decoder.next(bytes.span.bytes, head: &head) else { throw MissingHeadError() }
  return try body(head, bytes.span.bytes)
}

/// Decodes a GET request with these header lines and passes its headers to `body`.
func withFields<R>(_ lines: String, _ body: (HTTPFields, RawSpan) throws -> R) throws -> R {
  try withHead("GET / HTTP/1.1\r\nHost: a\r\n\(lines)\r\n") { head, input in try body(head.fields, input) }
}

struct MissingHeadError: Error {}

private func describe(_ head: HTTPRequestHead, _ input: RawSpan) -> String {
  var text = "\(head.method.label(input)) \(input.text(head.path))"
  if let query = head.query { text += "?\(input.text(query))" }
  text += " 1.\(head.minorVersion)"
  if let authority = head.authority { text += " at \(input.text(authority))" }
  for line in head.fields.lines { text += " [\(input.text(line.name))=\(input.text(line.value))]" }
  if head.keepAlive { text += " keep" }
  if head.expectsContinue { text += " continue" }
  if head.requestsWebSocket { text += " websocket" }
  if let length = head.contentLength { text += " length \(length)" }
  if head.isChunked { text += " chunked" }
  return text
}

extension HTTPMethod {
  func label(_ input: RawSpan) -> String {
    if case .other(let range) = self { return "(\(input.text(range)))" }
    return name?.description ?? "?"
  }
}

/// Converts each character below 256 to one byte, so that tables can contain any byte.
func latin1Bytes(_ text: String) -> [UInt8] { text.unicodeScalars.map { UInt8($0.value) } }
