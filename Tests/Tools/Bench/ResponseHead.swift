import Core

/// The head of an HTTP response, with the fields that the load generator needs.
///
/// This module has its own parser, because the HTTP module is part of the server that is measured.
struct ResponseHead: Equatable {
  /// The longest head that is accepted.
  static let maximumLength = 65_536

  enum ParseResult: Equatable {
    case needMore
    case malformed
    /// The head, and its length in bytes including the empty line.
    case head(ResponseHead, length: Int)
  }

  var status = 0
  var contentLength: Int?
  var isChunked = false
  var closesConnection = false
  /// The range of the value of `Tidings-Cursor` in the received bytes.
  var cursor: Range<Int>?

  static func parse(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
    let lineFeed = UInt8(ascii: "\n")
    var head = ResponseHead()
    var lineStart = 0
    var at = 0
    while at < bytes.count {
      guard bytes[at] == lineFeed else {
        at += 1
        continue
      }
      guard at > lineStart, bytes[at - 1] == UInt8(ascii: "\r") else { return .malformed }
      let line = lineStart..<at - 1
      at += 1
      if lineStart == 0 {
        guard head.parseStatus(bytes, line) else { return .malformed }
      } else if line.isEmpty {
        return .head(head, length: at)
      } else {
        head.parseField(bytes, line)
      }
      lineStart = at
    }
    return bytes.count > maximumLength ? .malformed : .needMore
  }

  private mutating func parseStatus(_ bytes: UnsafeRawBufferPointer, _ line: Range<Int>) -> Bool {
    guard line.count >= 12, bytes[0] == UInt8(ascii: "H"), bytes[5] == UInt8(ascii: "1"), bytes[8] == UInt8(ascii: " ")
    else {
      return false
    }
    for index in 9..<12 {
      guard bytes[index].isDigit else { return false }
      status = status * 10 + Int(bytes[index] - UInt8(ascii: "0"))
    }
    return true
  }

  private mutating func parseField(_ bytes: UnsafeRawBufferPointer, _ line: Range<Int>) {
    guard let colon = bytes[line].firstIndex(of: UInt8(ascii: ":")) else { return }
    var value = colon + 1..<line.upperBound
    while let first = value.first, bytes[first] == UInt8(ascii: " ") { value = first + 1..<value.upperBound }
    let name = line.lowerBound..<colon
    switch name.count {
    case 14 where ResponseHead.matches(bytes, name, "content-length"):
      var length = 0
      for index in value where bytes[index].isDigit && length < 1 << 40 {
        length = length * 10 + Int(bytes[index] - UInt8(ascii: "0"))
      }
      contentLength = length
    case 17 where ResponseHead.matches(bytes, name, "transfer-encoding"):
      isChunked = ResponseHead.matches(bytes, value, "chunked")
    case 10 where ResponseHead.matches(bytes, name, "connection"):
      closesConnection = ResponseHead.matches(bytes, value, "close")
    case 14 where ResponseHead.matches(bytes, name, "tidings-cursor"): cursor = value
    default: break
    }
  }

  /// Whether the bytes are equal to `word`, ignoring case. `word` must be in lower case.
  private static func matches(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>, _ word: StaticString) -> Bool {
    guard range.count == word.utf8CodeUnitCount else { return false }
    for (offset, index) in range.enumerated() {
      let byte = bytes[index]
      let lower = byte >= 0x41 && byte <= 0x5a ? byte | 0x20 : byte
      guard lower == word.utf8Start[offset] else { return false }
    }
    return true
  }
}

/// A complete response with head and body.
enum FullResponse {
  case needMore
  case malformed
  /// The head, the range of the decoded body, and the length of the response as it was received.
  case response(ResponseHead, body: Range<Int>, length: Int)

  /// Parses the response at the start of `bytes`. When a chunked body is complete, it is decoded in place.
  static func parse(_ bytes: UnsafeMutableRawBufferPointer) -> FullResponse {
    switch ResponseHead.parse(UnsafeRawBufferPointer(bytes)) {
    case .needMore: return .needMore
    case .malformed: return .malformed
    case .head(let head, let start):
      if head.status == 204 || head.status == 304 || head.status < 200 {
        return .response(head, body: start..<start, length: start)
      }
      if head.isChunked {
        guard let length = ChunkedDecoder.encodedLength(UnsafeRawBufferPointer(rebasing: bytes[start...])) else {
          return .needMore
        }
        var dechunker = ChunkedDecoder()
        let count = dechunker.decode(UnsafeMutableRawBufferPointer(rebasing: bytes[start..<start + length]))
        return .response(head, body: start..<start + count, length: start + length)
      }
      guard let length = head.contentLength else { return .malformed }
      return bytes.count - start < length
        ? .needMore : .response(head, body: start..<start + length, length: start + length)
    }
  }
}

/// Decodes a chunked body that arrives in parts.
struct ChunkedDecoder {
  private enum State {
    case size
    case sizeRest
    case data
    case end
  }

  private var state = State.size
  private var remainingBytes = 0
  private var hasDigits = false
  /// Whether the last chunk has been decoded.
  var isAtEnd: Bool { state == .end }

  /// Decodes the next part in place: moves the data to the front of `bytes` and returns its length.
  mutating func decode(_ bytes: UnsafeMutableRawBufferPointer) -> Int {
    guard let base = bytes.baseAddress else { return 0 }
    var from = 0
    var to = 0
    while from < bytes.count {
      switch state {
      case .size, .sizeRest:
        let byte = bytes[from]
        from += 1
        if byte == UInt8(ascii: "\n") {
          // The line break after the previous chunk's data.
          guard hasDigits else { continue }
          state = remainingBytes > 0 ? .data : .end
          hasDigits = false
        } else if state == .size, let digit = ChunkedDecoder.digit(byte) {
          remainingBytes = remainingBytes << 4 | digit
          hasDigits = true
        } else if byte == UInt8(ascii: ";") {
          state = .sizeRest
        }
      case .data:
        let count = min(remainingBytes, bytes.count - from)
        if from != to { (base + to).copyMemory(from: base + from, byteCount: count) }
        from += count
        to += count
        remainingBytes -= count
        if remainingBytes == 0 { state = .size }
      case .end: return to
      }
    }
    return to
  }

  /// Returns the encoded length of a complete chunked body, or nil if its end has not arrived.
  static func encodedLength(_ bytes: UnsafeRawBufferPointer) -> Int? {
    var at = 0
    while at < bytes.count {
      guard let lineEnd = bytes[at...].firstIndex(of: UInt8(ascii: "\n")) else { return nil }
      var size = 0
      for byte in bytes[at..<lineEnd] {
        guard let digit = ChunkedDecoder.digit(byte) else { break }
        size = size << 4 | digit
        guard size < 1 << 32 else { return nil }
      }
      at = lineEnd + 1
      if size == 0 { return bytes.count - at < 2 ? nil : at + 2 }
      at += size + 2
    }
    return nil
  }

  @inline(__always) private static func digit(_ byte: UInt8) -> Int? {
    switch byte {
    case 0x30...0x39: Int(byte) - 0x30
    case 0x41...0x46: Int(byte) - 0x37
    case 0x61...0x66: Int(byte) - 0x57
    default: nil
    }
  }
}
