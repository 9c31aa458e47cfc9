import Core
import SSE
import Testing

@Suite struct SSEEncoderTests {
  @Test("Each field of an event is on its own line")
  func fields() {
    #expect(encoded("hello") == "data: hello\n\n")
    #expect(encoded(id: "v1~a~7.42", type: "order", "x") == "id: v1~a~7.42\nevent: order\ndata: x\n\n")
    #expect(encoded(id: "", type: "", "x") == "id: \ndata: x\n\n")
  }

  @Test("Every kind of line break starts a new data line, and empty data is one line")
  func lines() {
    #expect(encoded("a\nb\rc\r\nd") == "data: a\ndata: b\ndata: c\ndata: d\n\n")
    #expect(encoded("") == "data: \n\n")
    #expect(encoded("\n") == "data: \ndata: \n\n")
    #expect(encoded("\r\r\n\n") == "data: \ndata: \ndata: \ndata: \n\n")
    #expect(encoded("a\r") == "data: a\ndata: \n\n")
  }

  @Test("A line break is found at every offset in data of every length")
  func everyOffset() {
    for length in 1...40 {
      for index in 0..<length {
        for lineBreak in [0x0a, 0x0d] as [UInt8] {
          // A search by words is most likely to fail for bytes next to CR and LF, and for bytes with the high bit set.
          for other in [0x0b, 0x0c, 0x0e, 0x09, 0x8a, 0x8d, 0x00, 0xff, 0x61] as [UInt8] {
            var data = [UInt8](repeating: other, count: length)
            data[index] = lineBreak
            let expected =
              Array("data: ".utf8) + data[..<index] + Array("\ndata: ".utf8) + data[(index + 1)...] + Array("\n\n".utf8)
            #expect(encoded(data: data) == expected)
          }
        }
      }
    }
  }

  @Test("A retry delay is not followed by an empty line")
  func retry() {
    var buffer = ByteBuffer()
    SSEEncoder.append(retryMilliseconds: 2750, into: &buffer)
    let text = buffer.freeze().text
    #expect(text == "retry: 2750\n")
  }

  @Test("Text with line breaks, NUL or invalid UTF-8 is not an acceptable type or ID")
  func acceptable() {
    func isAcceptable(_ bytes: [UInt8]) -> Bool {
      let verdicts = bytes.withUnsafeBytes {
        (SSEEncoder.isAcceptableType($0.bytes), SSEEncoder.isAcceptableID($0.bytes))
      }
      #expect(verdicts.0 == verdicts.1)
      return verdicts.0
    }
    for good in ["", "order", "order:created", " spaced ", "größer 😀", String(repeating: "x", count: 100)] {
      #expect(isAcceptable(Array(good.utf8)))
    }
    for bad in ["a\nb", "a\r", "\r\n", "a\0", "12345678\n"] { #expect(!isAcceptable(Array(bad.utf8))) }
    #expect(!isAcceptable([0xff]))
  }
}
