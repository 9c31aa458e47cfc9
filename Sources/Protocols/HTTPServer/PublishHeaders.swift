public import Core
internal import EdgeKit
internal import HTTP

/// The headers of a publish request. The ranges refer to the bytes of the request's head.
struct PublishHeaders {
  var type: Range<Int> = 0..<0
  var contentType: Range<Int> = 0..<0
  var key: Range<Int> = 0..<0
  var timeToLive: UInt32 = 0
  var version: TopicVersion?
  var lease: Lease?
  var wantsCommit = true
  var closesTopic = false
  var isJSON = false
  var isRetained = false
  var isStored = true

  /// `head` is `inout` only to avoid a copy.
  mutating func parse(_ head: inout HTTPRequestHead, _ span: RawSpan, _ http: HTTPService) throws(Problem) {
    if let contentType = head.first(.contentType) {
      guard contentType.count <= RequestLimits.contentTypeLength else {
        throw Problem(.badRequest, "Content-Type can have at most \(RequestLimits.contentTypeLength) bytes.")
      }
      guard let isJSON = http.examine(contentType: span.extracting(contentType)) else {
        throw Problem(.unsupportedMediaType, "Content-Type is not a valid media type. Example: application/json.")
      }
      self.contentType = contentType
      self.isJSON = isJSON
    }
    if let type = head.first(.tidingsEvent) {
      guard UTF8Validator.isValid(span.extracting(type)) else {
        throw Problem(.badRequest, "Tidings-Event must be UTF-8 text.")
      }
      do { try EventType.check(span.extracting(type)) } catch {
        throw Problem(.badRequest, "Tidings-Event: \(error.detail)")
      }
      self.type = type
    }
    if let key = head.first(.idempotencyKey) {
      guard key.count > 0, key.count <= RequestLimits.keyLength else {
        throw Problem(.badRequest, "Idempotency-Key must have 1 to \(RequestLimits.keyLength) bytes.")
      }
      self.key = key
    }
    if let text = head.first(.tidingsTTL) {
      switch RequestValueParser.timeToLive(span.text(text)) {
      case .success(let milliseconds): self.timeToLive = milliseconds
      case .failure(let problem): throw Problem(.badRequest, "Tidings-TTL: \(problem.description)")
      }
    }
    if let text = head.first(.tidingsLease) {
      guard let lease = RequestValueParser.lease(span.text(text)) else {
        throw Problem(.badRequest, RequestValueParser.leaseRule("Tidings-Lease"))
      }
      self.lease = lease
    }
    if let ack = head.first(.tidingsAck) {
      switch span.text(ack) {
      case "committed": break
      case "none": self.wantsCommit = false
      default: throw Problem(.badRequest, "Tidings-Ack must be 'committed' or 'none'.")
      }
    }
    if let close = head.first(.tidingsClose) {
      switch span.text(close) {
      case "true": self.closesTopic = true
      case "false": break
      default: throw Problem(.badRequest, "Tidings-Close must be 'true' or 'false'.")
      }
    }
    if let stored = head.first(.tidingsStored) {
      switch span.text(stored) {
      case "true": break
      case "false": self.isStored = false
      default: throw Problem(.badRequest, "Tidings-Stored must be 'true' or 'false'.")
      }
    }
    if let condition = head.first(.ifMatch) {
      guard let version = TopicVersion(parsing: span.text(condition)) else {
        throw Problem(
          .badRequest,
          "If-Match must be the value of Tidings-Head, or the topic's newest offset as a number, a position or a cursor, or 0 if the topic has no messages."
        )
      }
      self.version = version
    }
  }
}

/// Parses values that appear in headers, parameters and JSON members.
public enum RequestValueParser {
  public static func timeToLive(_ text: String) -> Result<UInt32, TextParseError> {
    do throws(TextParseError) {
      let span = try TimeSpan(reading: text)
      guard span > .zero, span.nanoseconds <= RequestLimits.timeToLive.nanoseconds else {
        return .failure(TextParseError("the time to live must be greater than 0 and at most 49 days"))
      }
      return .success(UInt32(max(1, span.milliseconds)))
    } catch {
      return .failure(error)
    }
  }

  public static func lease(_ text: String) -> Lease? { (try? TimeSpan(reading: text)).flatMap { Lease($0) } }

  public static func leaseRule(_ name: String) -> String {
    "\(name) must be a time from \(Lease.bounds.lowerBound.text) to \(Lease.bounds.upperBound.text), such as \(Lease.standard.span.text)."
  }

  /// Accepts `7`, `"7"`, `3.7` and `v1~…~3.7`. Only the offset matters.
  public static func expectedHead(_ text: String) -> Offset? {
    var text = Substring(text)
    if text.hasPrefix("\""), text.hasSuffix("\""), text.utf8.count >= 2 { text = text.dropFirst().dropLast() }
    if text.hasPrefix("v1~") {
      return (try? ClientCursor(parsingAfterValues: String(text)))?.onlyOffset
    }
    if let dot = text.firstIndex(of: ".") {
      guard UInt16(text[..<dot]) != nil else { return nil }
      text = text[text.index(after: dot)...]
    }
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit), let value = UInt64(text) else { return nil }
    return Offset(value)
  }
}
