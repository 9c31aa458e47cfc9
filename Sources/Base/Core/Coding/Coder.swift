/// A value with one description of its binary format, which both encodes and decodes it. So the two cannot disagree
/// about a field or a limit.
///
/// ```swift
/// static let blanks = [Claim(client: Bytes(), epoch: 0)]
/// func coded(by c: Coder) -> Claim { Claim(client: c.bytes(client, atMost: 1024), epoch: c.number(epoch)) }
/// ```
///
/// The fields of a released type never change. It can gain more with `Coder.added`.
public protocol Coded: Sendable {
  /// Placeholder values on which decoding calls `coded(by:)`. Their fields do not matter. A structure has one. An
  /// enumeration has one for each case, in the order of the numbers that it passes to `Coder.kind`.
  static var blanks: [Self] { get }

  /// Whether a later release can add fields, which costs one byte. True by default; plain numbers and names set it to
  /// false.
  static var canGrow: Bool { get }

  /// Passes each field to the coder, and builds a value from what the coder returns.
  func coded(by c: Coder) -> Self
}

/// Why a value cannot be encoded, or why bytes are not a value.
public enum CodingError: Error, Hashable, Sendable, CustomStringConvertible {
  case truncated
  case trailingBytes
  case unknownKind(UInt8)
  case tooLong(limit: Int)
  case tooMany(limit: Int)
  case outOfBounds
  case invalid(String)

  public var description: String {
    switch self {
    case .truncated: "unexpected end of data"
    case .trailingBytes: "unexpected data after the end"
    case .unknownKind(let kind): "unknown kind \(kind)"
    case .tooLong(let limit): "a field is longer than \(limit) bytes"
    case .tooMany(let limit): "a list has more than \(limit) elements"
    case .outOfBounds: "a number is out of range"
    case .invalid(let reason): reason
    }
  }
}

/// Encodes or decodes the fields of a `Coded` value. When it encodes, each method writes its argument and returns it.
/// When it decodes, each method ignores its argument and returns what it has read. It checks the same limits in both
/// directions, and remembers the first failure.
///
/// Numbers are little-endian. Lengths and counts are u32. After the fields of a value that can grow come its
/// additions, each `u8 tag, u32 length, field`, and then a zero. Kafka's tagged fields are the model.
public final class Coder {
  private var output = ByteBuffer()
  /// Nil while encoding. It is valid during `decode`, and the coder does not outlive that call. A class cannot
  /// store a span, so each read makes one of this pointer.
  private let input: UnsafeRawBufferPointer?
  private var position = 0
  private var failure: CodingError?
  /// The last tag and the byte range of the added fields that the current value has so far.
  private var additions: (lastTag: UInt8, range: Range<Int>)?
  private var missing: Field?

  private init(input: UnsafeRawBufferPointer?) { self.input = input }

  /// Appends the value, or nothing if it exceeds a limit.
  public static func encode(_ value: some Coded, into buffer: inout ByteBuffer) throws(CodingError) {
    let coder = Coder(input: nil)
    let start = buffer.count
    swap(&coder.output, &buffer)
    _ = coder.whole(value)
    swap(&coder.output, &buffer)
    guard let failure = coder.failure else { return }
    buffer.truncate(to: start)
    throw failure
  }

  /// Decodes the value at the start of the bytes, and returns it with its length.
  public static func decodeFirst<T: Coded>(_ type: T.Type, from bytes: RawSpan) throws(CodingError) -> (
    value: T, length: Int
  ) {
    let (coder, value) = bytes.withUnsafeBytes { input in
      let coder = Coder(input: input)
      return (coder, coder.read(type))
    }
    if let failure = coder.failure { throw failure }
    guard let value else { throw .truncated }
    return (value, coder.position)
  }

  /// Decodes bytes that are exactly one value.
  public static func decode<T: Coded>(_ type: T.Type, from bytes: RawSpan) throws(CodingError) -> T {
    let (value, length) = try decodeFirst(type, from: bytes)
    guard length == bytes.byteCount else { throw .trailingBytes }
    return value
  }

  /// Fails unless the condition holds.
  public func require(_ condition: Bool, _ error: @autoclosure () -> CodingError) {
    if !condition, failure == nil { failure = error() }
  }

  // MARK: Numbers

  public func number<T: FixedWidthInteger & BitwiseCopyable>(_ value: T) -> T {
    guard let input else {
      output.append(littleEndian: value)
      return value
    }
    expect(.number(bytes: MemoryLayout<T>.size))
    return take(MemoryLayout<T>.size).map { input.bytes.littleEndian(T.self, at: $0.lowerBound) } ?? 0
  }

  /// A number from 0 to `limit`, as u32.
  public func number(_ value: Int, atMost limit: Int) -> Int {
    expect(.bounded(limit: limit))
    return bounded(value, limit, .outOfBounds)
  }

  public func flag(_ value: Bool) -> Bool {
    expect(.flag)
    let byte = number(UInt8(value ? 1 : 0))
    require(byte <= 1, .unknownKind(byte))
    return byte == 1
  }

  /// A case of an enumeration without fields.
  public func choice<T: RawRepresentable<UInt8>>(_ value: T) -> T {
    expect(.choice)
    let byte = number(value.rawValue)
    require(T(rawValue: byte) != nil, .unknownKind(byte))
    return T(rawValue: byte) ?? value
  }

  /// A case of an enumeration with fields: its index in `blanks`, then the fields.
  public func kind<T>(_ index: UInt8, _ value: @autoclosure () -> T) -> T {
    expect(.constant(index))
    let byte = number(index)
    require(byte == index, .unknownKind(byte))
    return value()
  }

  /// The version of a format that can reach a node of another release.
  public func version(_ expected: UInt8) {
    expect(.constant(expected))
    let found = number(expected)
    require(found == expected, .invalid("unknown version \(found)"))
  }

  // MARK: Bytes

  /// Decoded bytes are copies, because they outlive the message.
  public func bytes(_ value: Bytes, atMost limit: Int) -> Bytes {
    expect(.bytes(limit: limit))
    let length = bounded(value.count, limit, .tooLong(limit: limit))
    guard let input else {
      output.append(value)
      return value
    }
    return take(length).map { Bytes(copying: input.bytes.extracting($0)) } ?? Bytes()
  }

  /// Bytes that must be UTF-8.
  public func text(_ value: Bytes, atMost limit: Int) -> Bytes {
    let text = bytes(value, atMost: limit)
    require(UTF8Validator.isValid(text.bytes), .invalid("a text is not UTF-8"))
    return text
  }

  public func text(_ value: String, atMost limit: Int) -> String { text(Bytes(value), atMost: limit).text }

  // MARK: Other values

  public func value<T: Coded>(_ value: T) -> T { input == nil ? whole(value) : read(T.self) ?? value }

  public func optional<T: Coded>(_ value: T?) -> T? {
    guard flag(value != nil) else { return nil }
    return input == nil ? value.map(whole) : read(T.self)
  }

  public func optional<T>(_ value: T?, blank: T, _ code: (T) -> T) -> T? {
    flag(value != nil) ? code(value ?? blank) : nil
  }

  public func list<T: Coded>(_ values: [T], atMost limit: Int) -> [T] {
    list(values, limit, write: { _ = whole($0) }, read: { read(T.self) })
  }

  public func list<T>(_ values: [T], atMost limit: Int, blank: T, _ code: (T) -> T) -> [T] {
    list(values, limit, write: { _ = code($0) }, read: { code(blank) })
  }

  /// The list grows only with the elements that were read, so a forged count cannot cause a large allocation.
  private func list<T>(_ values: [T], _ limit: Int, write: (T) -> Void, read: () -> T?) -> [T] {
    expect(.count(limit: limit))
    let count = bounded(values.count, limit, .tooMany(limit: limit))
    guard input != nil else {
      values.forEach(write)
      return values
    }
    var found: [T] = []
    while found.count < count, failure == nil, let element = read() { found.append(element) }
    return found
  }

  /// Returns 0 after a failure.
  private func bounded(_ value: Int, _ limit: Int, _ error: CodingError) -> Int {
    if input == nil { require(UInt32(exactly: value) != nil, error) }
    let found = Int(number(UInt32(clamping: value)))
    require(found <= limit, error)
    return failure == nil ? found : 0
  }

  private func read<T: Coded>(_ type: T.Type) -> T? {
    expect(.value(type))
    return readFields(type)
  }

  private func readFields<T: Coded>(_ type: T.Type) -> T? {
    guard failure == nil, let input else { return nil }
    let blanks = T.blanks
    if blanks.count == 1 { return whole(blanks[0]) }
    require(position < input.count, .truncated)
    guard failure == nil else { return nil }
    let kind = input.bytes.byte(at: position)
    require(Int(kind) < blanks.count, .unknownKind(kind))
    return failure == nil ? whole(blanks[Int(kind)]) : nil
  }

  private func take(_ count: Int) -> Range<Int>? {
    guard let input else { return nil }
    require(count <= input.count - position, .truncated)
    guard failure == nil else { return nil }
    defer { position += count }
    return position..<position + count
  }
}

// MARK: Additions

extension Coder {
  /// A field that a type has gained after its release. Additions follow all other fields, with ascending tags from 1.
  /// Nil is not written, so a value that does not use the field keeps its bytes.
  ///
  /// An older node skips the field, and it is lost when that node stores or forwards the value. So one replica can have
  /// it while another has nil. If that could change the outcome of a command, a quota or a permission, the field must
  /// stay nil until the cluster has a new format level.
  public func added<T>(_ tag: UInt8, _ value: T?, blank: T, _ code: (T) -> T) -> T? {
    require(tag > (additions?.lastTag ?? 0), .invalid("additions out of order"))
    let start = leaveAdditions()
    defer { additions = (tag, start..<place) }
    guard input != nil else {
      guard let value else { return nil }
      output.append(tag)
      output.append(littleEndian: UInt32(0))
      let field = place
      _ = code(value)
      output.store(littleEndian: UInt32(clamping: place - field), at: field - 4)
      return value
    }
    expect(.addition(tag: tag))
    skipAdditions(upTo: tag - 1)
    guard nextByte == tag else { return nil }
    position += 1
    let length = Int(number(UInt32(0)))
    let field = position
    let found = code(blank)
    require(position - field == length, .trailingBytes)
    return found
  }

  public func added<T: Coded>(_ tag: UInt8, _ value: T?) -> T? { added(tag, value, blank: .blank, self.value) }

  /// Preserves the fields that later releases have added, for a value that must pass through this node unchanged. Call
  /// it last. The limit includes the known additions, so a later release cannot write a value that this release would
  /// refuse.
  public func unknownAdditions(_ kept: [UInt8], atMost limit: Int) -> [UInt8] {
    let start = leaveAdditions()
    let first = place
    if input == nil { output.append(Bytes(kept)) } else { skipAdditions() }
    additions = (.max, start..<place)
    require(place - start <= limit, .tooLong(limit: limit))
    guard let input, failure == nil else { return kept }
    return input.bytes.extracting(first..<position).array
  }

  /// Lets a group of fields gain additions later, although the group is not a `Coded` value of its own.
  public func growing<T>(_ fields: () -> T) -> T {
    let value = fields()
    _ = leaveAdditions()
    skipAdditions()
    expect(.constant(0))
    _ = number(UInt8(0))
    return value
  }

  private func whole<T: Coded>(_ value: T) -> T {
    if T.canGrow { return growing { value.coded(by: self) } }
    defer { require(additions == nil, .invalid("an addition is not at the end of a value that can grow")) }
    return value.coded(by: self)
  }

  private var place: Int { input == nil ? output.count : position }

  private var nextByte: UInt8? {
    guard let input, failure == nil, position < input.count else { return nil }
    return input.bytes.byte(at: position)
  }

  /// Ends the added fields, and returns where they begin. Additions must come last, because an older node would misread
  /// one among the regular fields. That mistake fails at once, even while the addition is nil.
  private func leaveAdditions() -> Int {
    guard let range = additions.take()?.range else { return place }
    require(range.upperBound == place, .invalid("a field follows an addition"))
    return range.lowerBound
  }

  /// The tags must ascend, which also limits the work that forged input can cause.
  private func skipAdditions(upTo last: UInt8 = .max) {
    var previous: UInt8 = 0
    while let tag = nextByte, tag != 0, tag <= last {
      require(tag > previous, .invalid("additions out of order"))
      previous = tag
      position += 1
      _ = take(Int(number(UInt32(0))))
    }
  }
}

// MARK: Exploring a format

extension Coder {
  package enum Field {
    case number(bytes: Int)
    case bounded(limit: Int)
    case flag
    case choice
    case constant(UInt8)
    case bytes(limit: Int)
    case count(limit: Int)
    case value(any Coded.Type)
    case addition(tag: UInt8)
  }

  /// Returns the kind of field that must follow `bytes`, or nil if they are a complete value. Tests use this to
  /// generate samples of any type. For an enumeration, `bytes` must include its kind.
  package static func nextField(of type: (some Coded).Type, after bytes: RawSpan) throws(CodingError)
    -> Field?
  {
    let coder = bytes.withUnsafeBytes { input in
      let coder = Coder(input: input)
      _ = coder.readFields(type)
      return coder
    }
    if coder.missing == nil, let failure = coder.failure { throw failure }
    return coder.missing
  }

  private func expect(_ field: @autoclosure () -> Field) {
    if position == input?.count, failure == nil, missing == nil { missing = field() }
  }
}

extension Coded {
  public static var canGrow: Bool { true }

  /// A placeholder for a field in the `blanks` of another type.
  public static var blank: Self { blanks[0] }

  public init(decoding bytes: Bytes) throws(CodingError) {
    self = try Coder.decode(Self.self, from: bytes.bytes)
  }

  /// Encodes a value that is known to be within its limits, because it was validated when it was created or decoded.
  public func encodedWithinLimits() -> Bytes {
    do throws(CodingError) { return try encoded() } catch {
      preconditionFailure("\(Self.self) exceeds its own limits: \(error)")
    }
  }

  public func encoded() throws(CodingError) -> Bytes {
    var buffer = ByteBuffer()
    try Coder.encode(self, into: &buffer)
    return buffer.freeze()
  }
}
