internal import Core
internal import EdgeKit
internal import HTTP

/// The fields of a query, or of a body of the type `application/x-www-form-urlencoded`.
struct Form {
  private(set) var fields: [(name: String, value: Bytes)] = []

  init(_ text: RawSpan) throws(Problem) { try add(text) }

  mutating func add(_ text: RawSpan) throws(Problem) {
    var pairs = HTTPQuery(0..<text.byteCount)
    while let pair = pairs.next(in: text) {
      guard fields.count < RequestLimits.parameters else {
        throw Problem(.badRequest, "A request can have at most \(RequestLimits.parameters) fields.")
      }
      fields.append((try Self.decode(pair.name, text).text, try Self.decode(pair.value ?? 0..<0, text)))
    }
  }

  private static func decode(_ range: Range<Int>, _ text: RawSpan) throws(Problem) -> Bytes {
    var plain = ByteBuffer(capacity: range.count)
    guard PercentCoding.decode(range, in: text, plusIsSpace: true, into: &plain),
      UTF8Validator.isValid(plain.bytes)
    else { throw Problem(.badRequest, "A field is not valid percent-encoded UTF-8.") }
    return plain.freeze()
  }

  func values(_ name: String) -> [Bytes] { fields.filter { $0.name == name }.map(\.value) }

  /// The first value that is not empty.
  subscript(name: String) -> Bytes? { fields.first { $0.name == name && !$0.value.isEmpty }?.value }
}
