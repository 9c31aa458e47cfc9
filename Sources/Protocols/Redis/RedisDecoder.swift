internal import Core

/// Finds the arguments of one request, which is an array of strings or a line of words. It copies nothing.
///
/// Pass the input from the start of the request again when more has arrived. The decoder continues where it stopped, so
/// the time is linear however the input is split.
struct RedisDecoder {
  /// The bytes of a request that is a line of words.
  static let longestLine = 64 << 10
  static let maximumArguments = 128 << 10
  /// What a client that must sign in can send.
  static let argumentsBeforeSignIn = 10
  static let argumentBytesBeforeSignIn = 16 << 10
  /// No number that `Int` can hold is longer.
  private static let longestNumber = 20

  private enum State {
    case start
    case array(count: Int)
    case complete
    case failed(RedisProtocolError)
  }

  private var state = State.start
  private var arguments: [Range<Int>] = []
  /// The bytes that have been examined. In the end, they are the whole request.
  private(set) var length = 0

  /// Returns nil until the request is complete. Later calls have the same result, until `beginNext`. It removes the
  /// quotes of a line in place.
  mutating func decode(
    _ input: UnsafeMutableRawBufferPointer, longestRequest: Int, mustSignIn: Bool
  ) throws(RedisProtocolError) -> RedisRequest? {
    do throws(RedisProtocolError) {
      if case .start = state, let first = input.first {
        if first == UInt8(ascii: "*") { try decodeCount(input, mustSignIn) } else { try decodeLine(input) }
      }
      if case .array(let count) = state { try decodeStrings(count, input, longestRequest, mustSignIn) }
    } catch { state = .failed(error) }
    switch state {
    case .complete: return RedisRequest(input: UnsafeRawBufferPointer(input), arguments: arguments)
    case .failed(let error): throw error
    case .start, .array: return nil
    }
  }

  mutating func beginNext() {
    state = .start
    length = 0
    arguments.removeAll(keepingCapacity: arguments.capacity <= 16)
  }

  var heldBytes: Int { arguments.capacity * MemoryLayout<Range<Int>>.stride }

  // MARK: Arrays

  private mutating func decodeCount(_ input: UnsafeMutableRawBufferPointer, _ mustSignIn: Bool)
    throws(RedisProtocolError)
  {
    guard let (count, end) = try number(after: 0, input, orThrow: .arrayLength) else { return }
    guard count <= Self.maximumArguments else { throw .arrayLength }
    guard !mustSignIn || count <= Self.argumentsBeforeSignIn else { throw .arrayBeforeSignIn }
    state = .array(count: count)
    length = end
  }

  private mutating func decodeStrings(
    _ count: Int, _ input: UnsafeMutableRawBufferPointer, _ longestRequest: Int, _ mustSignIn: Bool
  ) throws(RedisProtocolError) {
    while arguments.count < count {
      guard length < input.count else { return }
      guard input[length] == UInt8(ascii: "$") else { throw .notString(input[length]) }
      guard let (size, start) = try number(after: length, input, orThrow: .stringLength) else { return }
      guard size >= 0, size <= longestRequest - start else { throw .stringLength }
      guard !mustSignIn || size <= Self.argumentBytesBeforeSignIn else { throw .stringBeforeSignIn }
      // Like Redis, this does not look at the two bytes that end a string.
      guard start + size + 2 <= input.count else { return }
      arguments.append(start..<start + size)
      length = start + size + 2
    }
    state = .complete
  }

  /// Returns the number that follows a type byte, and the end of its line. Nil if the line is incomplete.
  @inline(__always) private func number(
    after type: Int, _ input: UnsafeMutableRawBufferPointer, orThrow error: RedisProtocolError
  ) throws(RedisProtocolError) -> (Int, end: Int)? {
    var end = type + 1
    while end < input.count, input[end] != UInt8(ascii: "\r") {
      guard end - type <= Self.longestNumber else { throw error }
      end += 1
    }
    guard end + 2 <= input.count else { return nil }
    guard let value = Int(redisNumber: UnsafeRawBufferPointer(rebasing: input[(type + 1)..<end])) else { throw error }
    return (value, end + 2)
  }

  // MARK: Lines

  private mutating func decodeLine(_ input: UnsafeMutableRawBufferPointer) throws(RedisProtocolError) {
    let searched = min(input.count, Self.longestLine)
    guard let end = input[length..<searched].firstIndex(of: UInt8(ascii: "\n")) else {
      length = searched
      if searched == Self.longestLine { throw .longLine }
      return
    }
    let line = UnsafeMutableRawBufferPointer(rebasing: input[..<end])
    var at = 0
    while at < end {
      if Self.isSpace(line[at]) { at += 1 } else { arguments.append(try Self.unquoteWord(at: &at, line)) }
    }
    state = .complete
    length = end + 1
  }

  private static func isSpace(_ byte: UInt8) -> Bool { byte == UInt8(ascii: " ") || (0x09...0x0d).contains(byte) }

  /// A word can end with a part in quotes. Without them it is shorter, so it stays where it starts.
  private static func unquoteWord(at: inout Int, _ line: UnsafeMutableRawBufferPointer) throws(RedisProtocolError)
    -> Range<Int>
  {
    let start = at
    while at < line.count, !isSpace(line[at]), line[at] != UInt8(ascii: "\""), line[at] != UInt8(ascii: "'") { at += 1 }
    guard at < line.count, !isSpace(line[at]) else { return start..<at }
    let quote = line[at]
    var end = at
    at += 1
    while at < line.count, line[at] != quote {
      let (byte, length) = character(UnsafeRawBufferPointer(rebasing: line[at...]), within: quote)
      line[end] = byte
      end += 1
      at += length
    }
    at += 1
    guard at == line.count || at < line.count && isSpace(line[at]) else { throw .unbalancedQuotes }
    return start..<end
  }

  private static func character(_ text: UnsafeRawBufferPointer, within quote: UInt8) -> (UInt8, length: Int) {
    guard text[0] == UInt8(ascii: "\\"), text.count > 1 else { return (text[0], 1) }
    guard quote == UInt8(ascii: "\"") else { return text[1] == quote ? (quote, 2) : (text[0], 1) }
    func digit(_ index: Int) -> Int? { index < text.count ? Character(Unicode.Scalar(text[index])).hexDigitValue : nil }
    switch Unicode.Scalar(text[1]) {
    case "n": return (0x0a, 2)
    case "r": return (0x0d, 2)
    case "t": return (0x09, 2)
    case "b": return (0x08, 2)
    case "a": return (0x07, 2)
    case "x": if let high = digit(2), let low = digit(3) { return (UInt8(high << 4 | low), 4) }
    default: break
    }
    return (text[1], 2)
  }
}

/// The name of a command and its arguments. It is valid as long as the input that it was decoded from.
struct RedisRequest {
  fileprivate let input: UnsafeRawBufferPointer
  fileprivate let arguments: [Range<Int>]

  /// Includes the name. Empty lines and arrays have none.
  var count: Int { arguments.count }

  subscript(index: Int) -> UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: input[arguments[index]]) }

  /// The beginning of an argument, as an error repeats it.
  func text(_ index: Int) -> String { String(decoding: self[index].prefix(128), as: UTF8.self) }

  /// An argument that names a command or an option, in lower case.
  func keyword(_ index: Int) -> String { text(index).lowercased() }
}

/// Input that is not a request. The connection ends after the error, which has the words of Redis.
enum RedisProtocolError: Error, Equatable {
  case arrayLength, stringLength, arrayBeforeSignIn, stringBeforeSignIn, longLine, unbalancedQuotes
  case notString(UInt8)

  var text: String {
    switch self {
    case .arrayLength: "invalid multibulk length"
    case .stringLength: "invalid bulk length"
    case .arrayBeforeSignIn: "unauthenticated multibulk length"
    case .stringBeforeSignIn: "unauthenticated bulk length"
    case .longLine: "too big inline request"
    case .unbalancedQuotes: "unbalanced quotes in request"
    case .notString(let byte): "expected '$', got '\(Unicode.Scalar(byte))'"
    }
  }
}

extension Int {
  /// Redis accepts only one spelling of a number: no plus sign, no leading zero, and no spaces.
  @inline(__always) init?(redisNumber text: UnsafeRawBufferPointer) {
    let first = text.first == UInt8(ascii: "-") ? 1 : 0
    guard first < text.count, text[first] != UInt8(ascii: "0") || text.count == 1 else { return nil }
    var value = 0
    for index in first..<text.count {
      let digit = Int(text[index] &- UInt8(ascii: "0"))
      guard digit <= 9, value <= (Int.max - digit) / 10 else { return nil }
      value = value * 10 + digit
    }
    self = first == 0 ? value : -value
  }
}
