import Core
import JSON
import Testing

@Suite("Texts and numbers as JSON")
struct JSONEscapingTests {
  private func written(_ body: (inout ByteBuffer) -> Void) -> String {
    var buffer = ByteBuffer()
    body(&buffer)
    return buffer.bytes.text(0..<buffer.count)
  }

  private func isValid(_ text: String) -> Bool { JSONValidator.validate(text.utf8.span.bytes) == nil }

  @Test("Strings with special characters at any offset are escaped and parse back unchanged")
  func escapes() throws {
    let specials = [
      "\"", "\\", "\n", "\r", "\t", "\u{8}", "\u{C}", "\u{0}", "\u{1F}", "\u{1A}", "é", "日", "😀", "\u{2028}", "/",
      "\u{7F}", " ", "!", "#",
    ]
    for special in specials {
      for distance in 0..<20 {
        let text = String(repeating: "a", count: distance) + special + special + "tail of text"
        let json = written { $0.append(jsonText: text) }
        #expect(try JSONValue(parsing: json).string == text)
      }
    }
    #expect(
      written { $0.append(jsonText: "\u{1}\u{b}\u{1f}\u{10}\u{8}\u{2028}") }
        == "\"\\u0001\\u000b\\u001f\\u0010\\b\u{2028}\"")
    #expect(written { $0.append(jsonText: "") } == "\"\"")
  }

  @Test("Doubles are written as the shortest number that parses back unchanged")
  func doubles() throws {
    let known: [(Double, String)] = [
      (0, "0"), (-0.0, "-0"), (1, "1"), (0.1, "0.1"), (1.5, "1.5"), (1e21, "1e+21"), (.leastNonzeroMagnitude, "5e-324"),
      (1e-7, "1e-07"),
      (100, "100"),
      (.pi, "3.141592653589793"), (.infinity, "null"), (.nan, "null"), (12345678.0, "12345678"),
    ]
    for (number, text) in known {
      #expect(written { $0.append(jsonNumber: number) } == text)
      if number.isFinite { #expect(try JSONValue(parsing: text).double == number) }
    }
  }

  @Test("Compacting puts any valid value on one line without changing it", arguments: JSONExamples.valid)
  func compacting(text: String) throws {
    let compact = written { $0.append(compacting: text.utf8.span.bytes) }
    #expect(!compact.utf8.contains { $0 < 0x20 })
    #expect(isValid(compact))
    let spaced = text.replacing(",", with: ",\r\n\t  ").replacing("[", with: "[\n\n  ")
    if !text.contains("\"") {
      let again = written { $0.append(compacting: spaced.utf8.span.bytes) }
      #expect(again.filter { $0 != " " } == compact.filter { $0 != " " })
    }
  }
}
