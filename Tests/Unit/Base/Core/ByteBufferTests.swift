import Core
import TestSupport
import Testing

@Suite("ByteBuffer")
struct ByteBufferTests {
  @Test("Appended pieces stay in order, however often the buffer grows")
  func appendsAndGrows() {
    var buffer = ByteBuffer()
    var expected: [UInt8] = []
    for length in 0..<300 {
      let piece = [UInt8](repeating: UInt8(truncatingIfNeeded: length), count: length)
      buffer.append(piece)
      expected += piece
    }
    let count = buffer.count
    let capacity = buffer.capacity
    #expect(count == expected.count)
    #expect(capacity >= count)
    let frozen = buffer.freeze()
    #expect(frozen.array == expected)
  }

  @Test("All kinds of values are appended as their bytes")
  func kindsOfPieces() {
    var buffer = ByteBuffer()
    buffer.append(UInt8(7))
    buffer.append("é")
    buffer.append(text: "雪")
    buffer.append([1, 2])
    buffer.append(Bytes([3, 4]))
    let other = Bytes([5, 6])
    buffer.append(other.bytes)
    let bytes = buffer.freeze().array
    #expect(bytes == [7] + Array("é".utf8) + Array("雪".utf8) + [1, 2, 3, 4, 5, 6])
  }

  @Test("Every group of four digits is written correctly, at every place")
  func digitGroups() {
    let values = [1, 9999, 100_000_001, 100_000_000_000_000].flatMap { (factor: Int) in (0..<10_000).map { $0 * factor }
    }
    var buffer = ByteBuffer()
    for value in values { buffer.append(decimal: value) }
    let isCorrect = buffer.freeze().text == values.map(String.init).joined()
    #expect(isCorrect)
  }

  @Test("A part can be replaced by a shorter or a longer one", arguments: [0, 1, 2, 3, 500])
  func replacing(length: Int) {
    let part = String(repeating: "x", count: length)
    var buffer = ByteBuffer()
    buffer.append("abcde")
    Bytes(part).withUnsafeBytes { buffer.replace(1..<3, with: $0) }
    let text = buffer.freeze().text
    #expect(text == "a\(part)de")
  }

  @Test("Numbers are written in decimal", arguments: [0, 1, 9, 10, 99, 1042, -1, -10, Int.max, Int.min])
  func decimal(value: Int) {
    var buffer = ByteBuffer()
    buffer.append(decimal: value)
    let text = buffer.freeze().text
    #expect(text == String(value))
  }

  @Test("The largest unsigned number fits into a buffer of 20 bytes")
  func largestDecimal() {
    var buffer = ByteBuffer(capacity: 20)
    buffer.append(decimal: UInt64.max)
    let text = buffer.freeze().text
    #expect(text == "18446744073709551615")
  }

  @Test("Integers are written in the requested byte order")
  func endianness() {
    var buffer = ByteBuffer()
    buffer.append(littleEndian: UInt32(0x0102_0304))
    buffer.append(bigEndian: UInt32(0x0102_0304))
    buffer.append(bigEndian: UInt16(0x0506))
    buffer.store(littleEndian: UInt16(0xaabb), at: 1)
    let bytes = buffer.freeze().array
    #expect(bytes == [4, 0xbb, 0xaa, 1, 1, 2, 3, 4, 5, 6])
  }

  @Test("After removing the first bytes, the rest stays in order", arguments: [0, 1, 7, 8, 9, 10])
  func removeFirst(amount: Int) {
    var buffer = ByteBuffer()
    buffer.append(Array(0..<10))
    buffer.removeFirst(amount)
    buffer.append(UInt8(99))
    let bytes = buffer.freeze().array
    #expect(bytes == Array(UInt8(amount)..<10) + [99])
  }

  @Test("After truncating, new bytes follow the remaining ones")
  func truncate() {
    var buffer = ByteBuffer()
    buffer.append(Array(0..<10))
    buffer.truncate(to: 3)
    buffer.append([9])
    let bytes = buffer.freeze().array
    #expect(bytes == [0, 1, 2, 9])
  }

  @Test("An emptied buffer keeps its memory unless told to release it")
  func removeAll() {
    var buffer = ByteBuffer(capacity: 128)
    buffer.append(Array(repeating: 1, count: 100))
    buffer.removeAll()
    let kept = (buffer.count, buffer.capacity)
    #expect(kept == (0, 128))
    buffer.removeAll(keepingCapacity: false)
    let given = (buffer.count, buffer.capacity)
    #expect(given == (0, 0))
    buffer.append(UInt8(1))
    let count = buffer.count
    #expect(count == 1)
  }

  @Test("Reserved space can be used in part, and reserving nothing is harmless")
  func reserve() {
    var buffer = ByteBuffer()
    _ = buffer.reserve(0)
    let space = buffer.reserve(100)
    space.storeBytes(of: 42, as: UInt8.self)
    buffer.advance(1)
    let bytes = buffer.freeze().array
    #expect(bytes == [42])
  }

  @Test("An empty buffer becomes empty bytes")
  func empty() {
    let shown = ByteBuffer()
    #expect(shown.bytes.byteCount == 0)
    let frozen = ByteBuffer().freeze()
    #expect(frozen.isEmpty)
    #expect(frozen == Bytes())
  }

  @Test("Random edits have the same result as on an array", arguments: [1, 2, 3, 4] as [UInt64])
  func againstModel(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var buffer = ByteBuffer()
    var model: [UInt8] = []
    for _ in 0..<2000 {
      switch random.below(6) {
      case 0, 1, 2:
        let piece = (0..<random.below(40)).map { _ in UInt8(random.below(256)) }
        buffer.append(piece)
        model += piece
      case 3:
        let amount = random.below(model.count + 1)
        buffer.removeFirst(amount)
        model.removeFirst(amount)
      case 4:
        let length = random.below(model.count + 1)
        buffer.truncate(to: length)
        model.removeSubrange(length...)
      default:
        buffer.append(decimal: model.count)
        model += Array(String(model.count).utf8)
      }
      let same = buffer.withUnsafeBytes { $0.elementsEqual(model) }
      #expect(same, "seed \(seed)")
    }
  }
}
