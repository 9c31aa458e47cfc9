import Testing

@testable import HTTP

@Suite struct ScanningTests {
  @Test("A name ends at the same byte whether it is checked in words or byte by byte")
  func endOfToken() {
    for byte in UInt8.min...UInt8.max {
      for position in 0..<20 {
        var name = [UInt8]("Az-aZ-Content-Length".utf8)
        name[position] = byte
        let end = name.span.bytes.endOfToken(from: 0, to: name.count)
        #expect(end == (CharacterClass.token.contains(byte) ? name.count : position))
      }
    }
  }
}
