import Core

/// Validates a host with an optional port, from a `Host` header or an absolute request target. User names and paths are
/// rejected.
enum HTTPAuthority {
  static func isValid(_ range: Range<Int>, in input: RawSpan) -> Bool {
    guard let first = range.first else { return false }
    var hostEnd: Int
    if input.byte(at: first) == UInt8(ascii: "[") {
      hostEnd = input.first(notIn: .addressLiteral, from: first + 1, to: range.upperBound)
      guard hostEnd < range.upperBound, hostEnd - first >= 3, input.byte(at: hostEnd) == UInt8(ascii: "]") else {
        return false
      }
      hostEnd += 1
    } else {
      hostEnd = input.first(notIn: .hostName, from: first, to: range.upperBound)
      guard hostEnd > first else { return false }
    }
    guard hostEnd < range.upperBound else { return true }
    guard input.byte(at: hostEnd) == UInt8(ascii: ":") else { return false }
    // A colon without a port is valid and means the default port of the scheme.
    guard range.upperBound - hostEnd <= 6 else { return false }
    var port = 0
    for at in hostEnd + 1..<range.upperBound {
      guard input.byte(at: at).isDigit else { return false }
      port = port * 10 + Int(input.byte(at: at) - UInt8(ascii: "0"))
    }
    return port <= 0xffff
  }
}
