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

  /// Returns whether the request is complete. Later calls have the same result, until `beginNext`. It removes the
  /// quotes of a line in place.
  mutating func decode(_ input: inout MutableRawSpan, longestRequest: Int, mustSignIn: Bool) throws(RedisProtocolError)
    -> Bool
  {
    do throws(RedisProtocolError) {
      if case .start = state, let first = input.bytes.first {
        if first == UInt8(ascii: "*") { try decodeCount(input.bytes, mustSignIn) } else { try decodeLine(&input) }
      }
      if case .array(let count) = state { try decodeStrings(count, input.bytes, longestRequest, mustSignIn) }
    } catch { state = .failed(error) }
    switch state {
    case .complete: return true
    case .failed(let error): throw error
    case .start, .array: return false
    }
  }

  /// The request that `decode` has found in `input`.
  @_lifetime(copy input)
  func request(in input: RawSpan) -> RedisRequest { RedisRequest(input, arguments) }

  mutating func beginNext() {
    state = .start
    length = 0
    arguments.removeAll(keepingCapacity: arguments.capacity <= 16)
  }

  var heldBytes: Int { arguments.capacity * MemoryLayout<Range<Int>>.stride }

  // MARK: Arrays

  private mutating func decodeCount(_ input: RawSpan, _ mustSignIn: Bool)
    throws(RedisProtocolError)
  {
    guard let (count, end) = try number(after: 0, input, orThrow: .arrayLength) else { return }
    guard count <= Self.maximumArguments else { throw .arrayLength }
    guard !mustSignIn || count <= Self.argumentsBeforeSignIn else { throw .arrayBeforeSignIn }
    state = .array(count: count)
    length = end
  }

  private mutating func decodeStrings(
    _ count: Int, _ input: RawSpan, _ longestRequest: Int, _ mustSignIn: Bool
  ) throws(RedisProtocolError) {
    while arguments.count < count {
      guard length < input.byteCount else { return }
      guard input.byte(at: length) == UInt8(ascii: "$") else { throw .notString(input.byte(at: length)) }
      guard let (size, start) = try number(after: length, input, orThrow: .stringLength) else { return }
      guard size >= 0, size <= longestRequest - start else { throw .stringLength }
      guard !mustSignIn || size <= Self.argumentBytesBeforeSignIn else { throw .stringBeforeSignIn }
      // Like Redis, this does not look at the two bytes that end a string.
      guard start + size + 2 <= input.byteCount else { return }
      arguments.append(start..<start + size)
      length = start + size + 2
    }
    state = .complete
  }

  /// Returns the number that follows a type byte, and the end of its line. Nil if the line is incomplete.
  @inline(__always) private func number(
    after type: Int, _ input: RawSpan, orThrow error: RedisProtocolError
  ) throws(RedisProtocolError) -> (Int, end: Int)? {
    var end = type + 1
    while end < input.byteCount, input.byte(at: end) != UInt8(ascii: "\r") {
      guard end - type <= Self.longestNumber else { throw error }
      end += 1
    }
    guard end + 2 <= input.byteCount else { return nil }
    guard let value = Int(redisNumber: input.extracting(type + 1..<end)) else { throw error }
    return (value, end + 2)
  }

  // MARK: Lines

  private mutating func decodeLine(_ input: inout MutableRawSpan) throws(RedisProtocolError) {
    let searched = min(input.byteCount, Self.longestLine)
    guard let end = input.bytes.extracting(0..<searched).firstIndex(of: UInt8(ascii: "\n"), from: length) else {
      length = searched
      if searched == Self.longestLine { throw .longLine }
      return
    }
    var line = input._mutatingExtracting(0..<end)
    var at = 0
    while at < end {
      if Self.isSpace(line.bytes.byte(at: at)) {
        at += 1
      } else {
        arguments.append(try Self.unquoteWord(at: &at, &line))
      }
    }
    state = .complete
    length = end + 1
  }

  private static func isSpace(_ byte: UInt8) -> Bool { byte == UInt8(ascii: " ") || (0x09...0x0d).contains(byte) }

  /// A word can end with a part in quotes. Without them it is shorter, so it stays where it starts.
  private static func unquoteWord(at: inout Int, _ line: inout MutableRawSpan) throws(RedisProtocolError)
    -> Range<Int>
  {
    let start = at
    while at < line.byteCount, !isSpace(line.bytes.byte(at: at)), line.bytes.byte(at: at) != UInt8(ascii: "\""),
      line.bytes.byte(at: at) != UInt8(ascii: "'")
    { at += 1 }
    guard at < line.byteCount, !isSpace(line.bytes.byte(at: at)) else { return start..<at }
    let quote = line.bytes.byte(at: at)
    var end = at
    at += 1
    while at < line.byteCount, line.bytes.byte(at: at) != quote {
      let (byte, length) = character(line.bytes.extracting(at...), within: quote)
      line.store(byte, at: end)
      end += 1
      at += length
    }
    at += 1
    guard at == line.byteCount || at < line.byteCount && isSpace(line.bytes.byte(at: at)) else {
      throw .unbalancedQuotes
    }
    return start..<end
  }

  private static func character(_ text: RawSpan, within quote: UInt8) -> (UInt8, length: Int) {
    guard text.byte(at: 0) == UInt8(ascii: "\\"), text.byteCount > 1 else { return (text.byte(at: 0), 1) }
    guard quote == UInt8(ascii: "\"") else { return text.byte(at: 1) == quote ? (quote, 2) : (text.byte(at: 0), 1) }
    func digit(_ index: Int) -> Int? {
      index < text.byteCount ? Character(Unicode.Scalar(text.byte(at: index))).hexDigitValue : nil
    }
    switch Unicode.Scalar(text.byte(at: 1)) {
    case "n": return (0x0a, 2)
    case "r": return (0x0d, 2)
    case "t": return (0x09, 2)
    case "b": return (0x08, 2)
    case "a": return (0x07, 2)
    case "x": if let high = digit(2), let low = digit(3) { return (UInt8(high << 4 | low), 4) }
    default: break
    }
    return (text.byte(at: 1), 2)
  }
}

/// The name of a command and its arguments.
struct RedisRequest: ~Escapable {
  private let input: RawSpan
  private let arguments: [Range<Int>]

  @_lifetime(copy input)
  fileprivate init(_ input: RawSpan, _ arguments: [Range<Int>]) {
    self.input = input
    self.arguments = arguments
  }

  /// Includes the name. Empty lines and arrays have none.
  var count: Int { arguments.count }

  subscript(index: Int) -> RawSpan { @_lifetime(copy self) get { input.extracting(arguments[index]) } }

  /// The beginning of an argument, as an error repeats it.
  func text(_ index: Int) -> String { self[index].extracting(first: 128).text }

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
  @inline(__always) init?(redisNumber text: RawSpan) {
    let first = text.first == UInt8(ascii: "-") ? 1 : 0
    guard first < text.byteCount, text.byte(at: first) != UInt8(ascii: "0") || text.byteCount == 1 else { return nil }
    var value = 0
    for index in first..<text.byteCount {
      let digit = Int(text.byte(at: index) &- UInt8(ascii: "0"))
      guard digit <= 9, value <= (Int.max - digit) / 10 else { return nil }
      value = value * 10 + digit
    }
    self = first == 0 ? value : -value
  }
}
