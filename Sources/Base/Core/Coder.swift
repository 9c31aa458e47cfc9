/// A value with one description of its binary format, which both encodes and decodes it. So the two cannot disagree
/// about a field or a limit.
///
/// ```swift
/// static let blanks = [Claim(client: Bytes(), epoch: 0)]
/// func coded(by c: Coder) -> Claim { Claim(client: c.bytes(client, atMost: 1024), epoch: c.number(epoch)) }
/// ```
public protocol Coded: Sendable {
  /// The values that decoding starts with. Their fields do not matter. A structure has one, and an enumeration has one
  /// for each case, in the order of the numbers that it passes to `Coder.kind`.
  static var blanks: [Self] { get }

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
/// Numbers are little-endian. Lengths and counts are u32.
public final class Coder {
  private var output = ByteBuffer()
  /// Nil while encoding. It is valid during `decode`, and the coder does not outlive that call.
  private let input: UnsafeRawBufferPointer?
  private var position = 0
  private var failure: CodingError?

  private init(input: UnsafeRawBufferPointer?) { self.input = input }

  /// Appends the value, or nothing if it exceeds a limit.
  public static func encode(_ value: some Coded, into buffer: inout ByteBuffer) throws(CodingError) {
    let coder = Coder(input: nil)
    let start = buffer.count
    swap(&coder.output, &buffer)
    _ = value.coded(by: coder)
    swap(&coder.output, &buffer)
    guard let failure = coder.failure else { return }
    buffer.truncate(to: start)
    throw failure
  }

  /// Decodes the value at the start of the bytes, and returns it with its length.
  public static func decodeFirst<T: Coded>(_ type: T.Type, from bytes: UnsafeRawBufferPointer) throws(CodingError) -> (
    value: T, length: Int
  ) {
    let coder = Coder(input: bytes)
    let value = coder.read(type)
    if let failure = coder.failure { throw failure }
    guard let value else { throw .truncated }
    return (value, coder.position)
  }

  /// Decodes bytes that are exactly one value.
  public static func decode<T: Coded>(_ type: T.Type, from bytes: UnsafeRawBufferPointer) throws(CodingError) -> T {
    let (value, length) = try decodeFirst(type, from: bytes)
    guard length == bytes.count else { throw .trailingBytes }
    return value
  }

  /// Fails unless the condition holds.
  public func require(_ condition: Bool, _ error: @autoclosure () -> CodingError) {
    if !condition, failure == nil { failure = error() }
  }

  // MARK: Numbers

  public func number<T: FixedWidthInteger & BitwiseCopyable>(_ value: T) -> T {
    guard input != nil else {
      output.append(littleEndian: value)
      return value
    }
    return take(MemoryLayout<T>.size).map { T(littleEndian: $0.loadUnaligned(as: T.self)) } ?? 0
  }

  /// A number from 0 to `limit`, as u32.
  public func number(_ value: Int, atMost limit: Int) -> Int { bounded(value, limit, .outOfBounds) }

  public func flag(_ value: Bool) -> Bool {
    let byte = number(UInt8(value ? 1 : 0))
    require(byte <= 1, .unknownKind(byte))
    return byte == 1
  }

  /// A case of an enumeration without fields.
  public func choice<T: RawRepresentable<UInt8>>(_ value: T) -> T {
    let byte = number(value.rawValue)
    require(T(rawValue: byte) != nil, .unknownKind(byte))
    return T(rawValue: byte) ?? value
  }

  /// A case of an enumeration with fields: its index in `blanks`, then the fields.
  public func kind<T>(_ index: UInt8, _ value: @autoclosure () -> T) -> T {
    let byte = number(index)
    require(byte == index, .unknownKind(byte))
    return value()
  }

  /// The version of a format that can reach a node of another release.
  public func version(_ expected: UInt8) {
    let found = number(expected)
    require(found == expected, .invalid("unknown version \(found)"))
  }

  // MARK: Bytes

  /// Decoded bytes are copies, because they outlive the message.
  public func bytes(_ value: Bytes, atMost limit: Int) -> Bytes {
    let length = bounded(value.count, limit, .tooLong(limit: limit))
    guard input != nil else {
      output.append(value)
      return value
    }
    return take(length).map { Bytes(copying: $0) } ?? Bytes()
  }

  /// Bytes that must be UTF-8.
  public func text(_ value: Bytes, atMost limit: Int) -> Bytes {
    let text = bytes(value, atMost: limit)
    require(text.withUnsafeBytes { String(validating: $0, as: UTF8.self) != nil }, .invalid("a text is not UTF-8"))
    return text
  }

  public func text(_ value: String, atMost limit: Int) -> String { text(Bytes(value), atMost: limit).text }

  // MARK: Other values

  public func value<T: Coded>(_ value: T) -> T { input == nil ? value.coded(by: self) : read(T.self) ?? value }

  public func optional<T: Coded>(_ value: T?) -> T? {
    guard flag(value != nil) else { return nil }
    return input == nil ? value?.coded(by: self) : read(T.self)
  }

  public func optional<T>(_ value: T?, blank: T, _ code: (T) -> T) -> T? {
    flag(value != nil) ? code(value ?? blank) : nil
  }

  public func list<T: Coded>(_ values: [T], atMost limit: Int) -> [T] {
    list(values, limit, write: { _ = $0.coded(by: self) }, read: { read(T.self) })
  }

  public func list<T>(_ values: [T], atMost limit: Int, blank: T, _ code: (T) -> T) -> [T] {
    list(values, limit, write: { _ = code($0) }, read: { code(blank) })
  }

  /// The list grows only with the elements that were read, so a forged count cannot cause a large allocation.
  private func list<T>(_ values: [T], _ limit: Int, write: (T) -> Void, read: () -> T?) -> [T] {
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
    guard failure == nil, let input else { return nil }
    let blanks = T.blanks
    if blanks.count == 1 { return blanks[0].coded(by: self) }
    require(position < input.count, .truncated)
    guard failure == nil else { return nil }
    let kind = input[position]
    require(Int(kind) < blanks.count, .unknownKind(kind))
    return failure == nil ? blanks[Int(kind)].coded(by: self) : nil
  }

  private func take(_ count: Int) -> UnsafeRawBufferPointer? {
    guard let input else { return nil }
    require(count <= input.count - position, .truncated)
    guard failure == nil else { return nil }
    defer { position += count }
    return UnsafeRawBufferPointer(rebasing: input[position..<position + count])
  }
}

extension Coded {
  /// A placeholder for a field in the `blanks` of another type.
  public static var blank: Self { blanks[0] }

  public init(decoding bytes: Bytes) throws(CodingError) {
    self = try bytes.withUnsafeBytes { memory throws(CodingError) in try Coder.decode(Self.self, from: memory) }
  }

  /// For a value that cannot exceed a limit, because it was checked when it was made or decoded.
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
