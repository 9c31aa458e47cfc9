import Core
import Testing

@Suite("Durations and sizes as users write them")
struct DurationsAndSizesTests {
  @Test("Durations are parsed, and written in the largest exact unit")
  func durations() throws {
    let known: [(String, Int, String)] = [
      ("30s", 30_000, "30s"), ("5m", 300_000, "5m"), ("24h", 86_400_000, "1d"), ("250ms", 250, "250ms"),
      ("7d", 604_800_000, "7d"), ("1h30m", 5_400_000, "90m"), ("0s", 0, "0s"), ("1s500ms", 1500, "1500ms"),
    ]
    for (text, milliseconds, canonical) in known {
      let span = try TimeSpan(reading: text)
      #expect(span.milliseconds == milliseconds)
      #expect(span.text == canonical)
      #expect(try TimeSpan(reading: span.text) == span)
    }
  }

  @Test("A number without a unit is rejected, and the error says what to write")
  func plainNumber() {
    #expect(throws: TextParseError("“30” has no unit; use 30s for seconds or 30ms for milliseconds")) {
      try TimeSpan(reading: "30")
    }
  }

  @Test(
    "Text that is not a duration is rejected",
    arguments: [
      "", "s", "-5s", "1.5h", "5 m", "5y", "5M", "30m1h", "1h1h", "5m3", "٣s", "106752d", "99999999999999999999s",
    ])
  func refusedDurations(text: String) {
    #expect(throws: TextParseError.self) { try TimeSpan(reading: text) }
  }

  @Test("Sizes are parsed, and written in the largest exact unit")
  func sizes() throws {
    let known: [(String, Int, String)] = [
      ("1GiB", 1 << 30, "1GiB"), ("256KiB", 256 << 10, "256KiB"), ("10MB", 10_000_000, "10MB"), ("1024", 1024, "1KiB"),
      ("0", 0, "0B"), ("1500", 1500, "1500B"), ("2gib", 2 << 30, "2GiB"), ("12B", 12, "12B"), ("3kb", 3000, "3kB"),
    ]
    for (text, bytes, canonical) in known {
      #expect(try ByteSize.parse(text) == bytes)
      #expect(ByteSize.text(bytes) == canonical)
      #expect(try ByteSize.parse(ByteSize.text(bytes)) == bytes)
    }
  }

  @Test(
    "Text that is not a size is rejected",
    arguments: ["", "GiB", "-1", "1.5GiB", "1G", "1GiBs", "1GiB2", "9999999TiB", "99999999999999999999"])
  func refusedSizes(text: String) {
    #expect(throws: TextParseError.self) { try ByteSize.parse(text) }
  }

  @Test("Sizes in log lines and tables have three digits")
  func rounded() {
    #expect(ByteSize.rounded(0) == "0 B")
    #expect(ByteSize.rounded(1023) == "1023 B")
    #expect(ByteSize.rounded(1024) == "1.00 KiB")
    #expect(ByteSize.rounded(1_530_000) == "1.46 MiB")
    #expect(ByteSize.rounded(123 << 30) == "123 GiB")
    #expect(ByteSize.rounded(123_456) == "121 KiB")
    #expect(ByteSize.rounded(12_345_678) == "11.7 MiB")
  }
}
