import Core
import Testing

@Suite struct UTF8ValidatorTests {
  /// Returns how many bytes the validator accepts before it fails, one at a time.
  private func accepted(_ bytes: [UInt8]) -> Int {
    var validator = UTF8Validator()
    for (index, byte) in bytes.enumerated() {
      guard [byte].withUnsafeBytes({ validator.consume($0.bytes) }) else { return index }
    }
    return bytes.count
  }

  /// Returns whether `bytes` are valid. The result must be the same alone and with other text after them.
  private func isValid(_ bytes: [UInt8]) -> Bool {
    let alone = UTF8Validator.isValid(bytes.span.bytes)
    let followed = UTF8Validator.isValid(Bytes(bytes + Array("more".utf8)).bytes)
    #expect(alone == followed, "\(bytes)")
    return alone
  }

  @Test("Sequences of one to four bytes have the same result as in the standard library")
  func agreesWithTheStandardLibrary() {
    func expected(_ bytes: [UInt8]) -> Bool { String(validating: bytes, as: UTF8.self) != nil }
    for first in UInt8.min...UInt8.max {
      #expect(isValid([first]) == expected([first]))
      for second in UInt8.min...UInt8.max { #expect(isValid([first, second]) == expected([first, second])) }
    }
    for first in UInt8(0xe0)...0xef {
      for second in UInt8(0x7f)...0xc0 {
        for third: UInt8 in [0x00, 0x7f, 0x80, 0xbf, 0xc0, 0xff] {
          #expect(isValid([first, second, third]) == expected([first, second, third]))
        }
      }
    }
    for first in UInt8(0xef)...0xff {
      for second in UInt8(0x7f)...0xc0 {
        let bytes = [first, second, 0x80, 0xbf]
        #expect(isValid(bytes) == expected(bytes))
      }
    }
  }

  @Test(
    "Validation fails at the first impossible byte, not at the end of the sequence",
    arguments: [
      ([0xc0, 0xaf], 0), ([0xc1, 0xbf], 0), ([0xf5, 0x80, 0x80, 0x80], 0), ([0xff], 0), ([0x80], 0),
      ([0xe0, 0x9f, 0xbf], 1), ([0xed, 0xa0, 0x80], 1), ([0xf0, 0x8f, 0xbf, 0xbf], 1), ([0xf4, 0x90, 0x80, 0x80], 1),
      ([0xce, 0xba, 0xe1, 0xbd, 0xb9, 0xcf, 0x83, 0xce, 0xbc, 0xce, 0xb5, 0xf4, 0x90, 0x80, 0x80], 12),
      ([0x41, 0xe2, 0x82, 0x41], 3), ([0xf0, 0x9f, 0x98, 0xc0], 3),
    ] as [([UInt8], Int)])
  func failsEarly(bytes: [UInt8], position: Int) {
    #expect(accepted(bytes) == position)
    #expect(!isValid(bytes))
  }

  @Test("Text can be cut anywhere, and is complete only between characters")
  func cuts() {
    let text = Array(
      "plain ascii that is longer than one word, κόσμε, €, 😀 and \u{10ffff} then more plain ascii to end it".utf8)
    for cut in 0...text.count {
      var validator = UTF8Validator()
      #expect(text[..<cut].withUnsafeBytes { validator.consume($0.bytes) })
      #expect(validator.isComplete == (String(validating: text[..<cut], as: UTF8.self) != nil))
      #expect(text[cut...].withUnsafeBytes { validator.consume($0.bytes) })
      #expect(validator.isComplete)
    }
  }

  @Test("An invalid byte is found at every position in ASCII text")
  func everyPosition() {
    for length in 1...70 {
      for position in 0..<length {
        var bytes = [UInt8](repeating: 0x61, count: length)
        bytes[position] = 0xff
        #expect(!isValid(bytes))
        #expect(accepted(bytes) == position)
      }
    }
  }

  @Test("After a failure, everything is rejected")
  func staysFailed() {
    var validator = UTF8Validator()
    #expect(![UInt8(0xff)].withUnsafeBytes { validator.consume($0.bytes) })
    #expect(!Array("a".utf8).withUnsafeBytes { validator.consume($0.bytes) })
    let afterNothing = validator.consume(RawSpan())
    #expect(!afterNothing)
    #expect(!validator.isComplete)
  }
}
