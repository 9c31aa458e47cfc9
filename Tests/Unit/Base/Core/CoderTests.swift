import Core
import Testing

private enum Shape: Coded, Equatable {
  case none
  case named(String, size: Int)
  case many([Offset], Filter?, isOpen: Bool)

  static let blanks: [Shape] = [.none, .named("", size: 0), .many([], nil, isOpen: false)]

  func coded(by c: Coder) -> Shape {
    switch self {
    case .none: c.kind(0, .none)
    case .named(let name, let size): c.kind(1, .named(c.text(name, atMost: 4), size: c.number(size, atMost: 9)))
    case .many(let offsets, let filter, let isOpen):
      c.kind(2, .many(c.list(offsets, atMost: 2), c.optional(filter), isOpen: c.flag(isOpen)))
    }
  }
}

@Suite struct CoderTests {
  @Test("One description encodes and decodes a value, and every shorter or longer input is refused")
  func roundTrip() throws {
    for shape in [
      Shape.none, .named("üa", size: 9), .many([Offset(1), .largestAssigned], try Filter("a/#"), isOpen: true),
    ] + Shape.blanks {
      let bytes = try shape.encoded()
      #expect(try Shape(decoding: bytes) == shape)
      for cut in 0..<bytes.count {
        #expect(throws: CodingError.truncated) { try Shape(decoding: bytes.slice(0..<cut)) }
      }
      #expect(throws: CodingError.trailingBytes) { try Shape(decoding: Bytes(bytes.array + [0])) }
    }
  }

  @Test(
    "Encoding and decoding refuse the same values with the same error, and a refused value leaves the buffer unchanged")
  func limits() {
    let cases: [(Shape, [UInt8], CodingError)] = [
      (.named("abcde", size: 0), [1, 5, 0, 0, 0], .tooLong(limit: 4)),
      (.named("", size: 10), [1, 0, 0, 0, 0, 10, 0, 0, 0], .outOfBounds),
      (.named("", size: -1), [1, 0, 0, 0, 0, 255, 255, 255, 255], .outOfBounds),
      (.many([.zero, .zero, .zero], nil, isOpen: false), [2, 3, 0, 0, 0], .tooMany(limit: 2)),
    ]
    for (shape, bytes, error) in cases {
      var buffer = ByteBuffer()
      buffer.append("x")
      #expect(throws: error) { try Coder.encode(shape, into: &buffer) }
      let count = buffer.count
      #expect(count == 1)
      #expect(throws: error) { try Shape(decoding: Bytes(bytes)) }
    }
  }

  @Test("Unknown kinds, invalid flags, texts and filters are refused")
  func invalid() {
    let inputs: [[UInt8]] = [
      [3], [2, 0, 0, 0, 0, 0, 2, 0], [1, 1, 0, 0, 0, 0xff, 0, 0, 0, 0, 0], [2, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0],
    ]
    for bytes in inputs { #expect(throws: CodingError.self) { try Shape(decoding: Bytes(bytes)) } }
  }
}
