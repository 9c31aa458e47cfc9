import Core
import Testing

@Suite struct CheckedAccessTests {
  @Test("A search finds the first match from any start, within a word or after the last one")
  func search() {
    for count in 0...20 {
      for place in 0...count {
        // The neighbours differ in one bit, which is where a borrow could mark the wrong byte.
        let all = (0..<count).map { $0 == place || $0 == place + 3 ? UInt8(0x2e) : 0x2f }
        for start in 0...count {
          let found = Bytes(all).bytes.firstIndex(of: 0x2e, from: start)
          #expect(found == all[start...].firstIndex(of: 0x2e))
        }
      }
    }
  }

  @Test("Searches and comparisons do not see the bytes after a slice")
  func slices() {
    let part = Bytes("0123456789abcdef").slice(0..<15)
    let verdicts = [
      part.bytes.contains(UInt8(ascii: "f")), part.bytes.starts(with: "0123456789abcdef"),
      Bytes("ef").occurs(in: part.bytes), Bytes("de").occurs(in: part.bytes), part.bytes.starts(with: "012"),
    ]
    #expect(verdicts == [false, false, false, true, true])
  }

  @Test("Replacing a part of a buffer moves the rest", arguments: ["", "x", "xy", String(repeating: "x", count: 100)])
  func replacing(text: String) {
    var buffer = ByteBuffer()
    buffer.append("a", "bc", "d")
    buffer.replace(1..<3, count: text.utf8.count) { $0.store(Bytes(text).bytes, at: 0) }
    let result = buffer.freeze().text
    #expect(result == "a\(text)d")
  }
}
