internal import Core
import JSON

/// The importance of a log line, most important first.
public enum LogLevel: String, Sendable, CaseIterable, Comparable {
  case error
  case warning
  case info
  case debug

  private var rank: Int {
    switch self {
    case .error: 0
    case .warning: 1
    case .info: 2
    case .debug: 3
    }
  }

  public static func < (a: LogLevel, b: LogLevel) -> Bool { a.rank < b.rank }
}

public enum LogFormat: String, Sendable {
  /// For people: `time LEVEL event: sentence name=value …`.
  case text
  /// For programs: one JSON object per line.
  case json
}

/// One log line before it is formatted.
struct LogLine {
  let time: WallTime
  let level: LogLevel
  let event: String
  let message: String?
  let fields: [(name: String, value: LogValue)]

  /// The maximum length of a line. A pipe writes up to this many bytes atomically.
  static let maximumBytes = 4096
  /// The maximum length of a field's text, so that one long value leaves space for the others.
  static let maximumTextBytes = 1024

  func write(as format: LogFormat, into buffer: inout ByteBuffer) {
    switch format {
    case .text: writeText(into: &buffer)
    case .json: writeJSON(into: &buffer)
    }
  }

  private func writeText(into buffer: inout ByteBuffer) {
    buffer.append(timestamp: time)
    switch level {
    case .error: buffer.append(" ERROR ")
    case .warning: buffer.append(" WARN  ")
    case .info: buffer.append(" INFO  ")
    case .debug: buffer.append(" DEBUG ")
    }
    buffer.append(text: LogText.escaped(event))
    if let message { buffer.append(text: ": " + LogText.escaped(LogText.truncated(message))) }
    for (name, value) in fields {
      buffer.append(UInt8(ascii: " "))
      buffer.append(text: LogText.escaped(name))
      buffer.append(UInt8(ascii: "="))
      switch value {
      case .text(let text): buffer.append(text: LogText.quotedIfNeeded(LogText.truncated(text)))
      case .number(let number): buffer.append(decimal: number)
      case .decimal(let number): buffer.append(text: "\(number)")
      case .flag(let flag): buffer.append(flag ? "true" : "false")
      case .span(let span): buffer.append(text: "\(Double(span.nanoseconds) / 1e9)s")
      }
    }
    if buffer.count > LogLine.maximumBytes - 1 {
      // Do not cut inside a UTF-8 character: continuation bytes begin with the bits 10.
      var end = LogLine.maximumBytes - 1 - LogText.ellipsis.utf8.count
      while end > 0, buffer.bytes.byte(at: end) & 0xc0 == 0x80 { end -= 1 }
      buffer.truncate(to: end)
      buffer.append(text: LogText.ellipsis)
    }
    buffer.append(UInt8(ascii: "\n"))
  }

  private func writeJSON(into buffer: inout ByteBuffer) {
    buffer.appendObject { json in
      json.member("time", time)
      json.member("level", level.rawValue)
      json.member("event", LogText.truncated(event))
      if let message { json.member("message", LogText.truncated(message)) }
      for (name, value) in fields {
        // A field that does not fit is left out, because a JSON object cannot be cut.
        guard json.byteCount + LogLine.maximumSize(ofField: name, value) < LogLine.maximumBytes else { continue }
        json.member(named: LogLine.reservedNames.contains(name) ? name + "_" : name) { json in
          switch value {
          case .text(let text): json.member(nil, LogText.truncated(text))
          case .number(let number): json.member(nil, number)
          case .decimal(let number) where number.isFinite: json.member(nil, number)
          case .decimal(let number): json.member(nil, "\(number)")
          case .flag(let flag): json.member(nil, flag)
          case .span(let span): json.member(nil, Double(span.nanoseconds) / 1e9)
          }
        }
      }
    }
    buffer.append(UInt8(ascii: "\n"))
  }

  /// Names that every line uses. A field with one of these names gets a `_` at the end, because JSON names must be
  /// unique.
  private static let reservedNames: Set<String> = ["time", "level", "event", "message"]

  /// The maximum number of bytes that a field takes. An escaped byte takes six.
  private static func maximumSize(ofField name: String, _ value: LogValue) -> Int {
    let text = if case .text(let text) = value { min(text.utf8.count, maximumTextBytes) } else { 32 }
    return (name.utf8.count + text) * 6 + 8
  }
}

/// Makes untrusted text safe to print: no control character reaches a terminal.
package enum LogText {
  static let ellipsis = "…"

  /// Escapes control characters, and with `quotes` also quotation marks and backslashes.
  package static func escaped(_ text: String, quotes: Bool = false) -> String {
    guard text.unicodeScalars.contains(where: { isUnsafe($0) || quotes && isQuote($0) }) else { return text }
    var safe = ""
    for scalar in text.unicodeScalars {
      switch scalar {
      case "\n": safe += "\\n"
      case "\r": safe += "\\r"
      case "\t": safe += "\\t"
      case _ where isUnsafe(scalar): safe += "\\u{\(String(scalar.value, radix: 16))}"
      default:
        if quotes, isQuote(scalar) { safe += "\\" }
        safe.unicodeScalars.append(scalar)
      }
    }
    return safe
  }

  static func quotedIfNeeded(_ text: String) -> String {
    let isWord =
      !text.isEmpty && !text.unicodeScalars.contains { isUnsafe($0) || isQuote($0) || $0 == " " || $0 == "=" }
    return isWord ? text : "\"\(escaped(text, quotes: true))\""
  }

  static func truncated(_ text: String) -> String {
    guard text.utf8.count > LogLine.maximumTextBytes else { return text }
    var end = text.utf8.index(text.startIndex, offsetBy: LogLine.maximumTextBytes)
    while end > text.startIndex, end.samePosition(in: text.unicodeScalars) == nil { end = text.utf8.index(before: end) }
    return text[..<end] + ellipsis
  }

  private static func isQuote(_ scalar: Unicode.Scalar) -> Bool { scalar == "\"" || scalar == "\\" }

  /// Control characters, and characters that change the direction of text.
  private static func isUnsafe(_ scalar: Unicode.Scalar) -> Bool {
    switch scalar.value {
    case 0..<0x20, 0x7f..<0xa0, 0x2028, 0x2029, 0x202a...0x202e, 0x2066...0x2069, 0x200e, 0x200f: true
    default: false
    }
  }
}
