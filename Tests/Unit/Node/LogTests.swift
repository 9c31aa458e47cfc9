import Core
import Glibc
import JSON
import Linux
import Testing

@testable import Logging
@testable import Node
@testable import Server

@Suite("Log lines")
struct LogLineTests {
  func line(
    _ format: LogFormat, level: LogLevel = .info, event: String = "started", _ sentence: String? = nil,
    _ fields: [(String, LogValue)] = []
  ) -> String {
    var buffer = ByteBuffer()
    let time = WallTime(milliseconds: 1_700_000_000_123)
    LogLine(time: time, level: level, event: event, message: sentence, fields: fields.map { (name: $0.0, value: $0.1) })
      .write(
        as: format, into: &buffer)
    return buffer.freeze().text
  }

  @Test("A text line has time, level, event, message and fields")
  func text() {
    let fields: [(String, LogValue)] = [
      ("address", "127.0.0.1:80"), ("count", 3), ("took", .span(.milliseconds(1500))), ("why", "no room"), ("ok", true),
    ]
    #expect(
      line(.text, level: .warning, "listening", fields)
        == "2023-11-14T22:13:20.123Z WARN  started: listening address=127.0.0.1:80 count=3 took=1.5s why=\"no room\" ok=true\n"
    )
  }

  @Test("A JSON line is one object, and its fields keep their types")
  func json() throws {
    let text = line(
      .json, "listening",
      [("count", 3), ("share", 0.5), ("ok", false), ("who", "a\"b\n"), ("level", "x"), ("odd", .decimal(.nan))])
    #expect(text.last == "\n" && !text.dropLast().contains("\n"))
    let value = try JSONValue(parsing: text)
    #expect(value["time"]?.string == "2023-11-14T22:13:20.123Z")
    #expect(value["level"]?.string == "info")
    #expect(value["event"]?.string == "started")
    #expect(value["message"]?.string == "listening")
    #expect(value["count"]?.integer == 3)
    #expect(value["share"]?.double == 0.5)
    #expect(value["ok"]?.boolean == false)
    #expect(value["who"]?.string == "a\"b\n")
    #expect(value["level_"]?.string == "x")
    #expect(value["odd"]?.string == "nan")
  }

  @Test("No control character reaches a terminal", arguments: LogFormat.allForTests)
  func controlCharacters(format: LogFormat) {
    let nasty = "a\u{1b}[31m\r\nb\u{9b}c\u{202e}d\u{7f}\0"
    let text = line(format, event: nasty, nasty, [("field", .text(nasty)), (nasty, 1)])
    let body = text.dropLast().unicodeScalars
    #expect(!body.contains { $0.value < 0x20 })
    if format == .text { #expect(!body.contains { (0x7f..<0xa0).contains($0.value) || $0.value == 0x202e }) }
  }

  @Test("Quotes and backslashes in a field are escaped")
  func quotes() {
    #expect(line(.text, nil, [("a", #"x" b="y\"#)]).hasSuffix(#"a="x\" b=\"y\\""# + "\n"))
    #expect(line(.text, nil, [("a", "")]).hasSuffix("a=\"\"\n"))
  }

  @Test("A line fits into one atomic write, even with very long fields", arguments: LogFormat.allForTests)
  func longLines(format: LogFormat) throws {
    let long = String(repeating: "ü\u{1}", count: 3000)
    let text = line(format, long, (0..<20).map { ("field\($0)", .text(long)) })
    #expect(text.utf8.count <= LogLine.maximumBytes)
    #expect(text.hasSuffix("\n"))
    if format == .json { #expect(try JSONValue(parsing: text)["event"]?.string == "started") }
  }
}

extension LogFormat {
  static let allForTests: [LogFormat] = [.text, .json]
}

@Suite("Limit for repeated log events")
struct LogLimiterTests {
  @Test("In ten seconds, the first ten lines of an event are written and the rest are counted")
  func budget() {
    var limiter = LogLimiter()
    var written = 0
    for millisecond in 0..<1000 where limiter.admits("refused", at: at(millisecond)) { written += 1 }
    let early = limiter.sweep(at: at(9_000))
    let late = limiter.sweep(at: at(10_000))
    #expect(written == LogLimiter.linesPerWindow)
    #expect(early.isEmpty)
    #expect(late == [LogLimiter.SuppressedLines(event: "refused", count: 990)])
    let isWrittenAgain = limiter.admits("refused", at: at(10_001))
    #expect(isWrittenAgain)
  }

  @Test("Beyond the limit, a line is written if it is the worst of its window")
  func worst() {
    var limiter = LogLimiter()
    for (start, usual) in [(0, 70), (10_000, 60)] {
      for _ in 0..<LogLimiter.linesPerWindow { _ = limiter.admits("slow", magnitude: usual, at: at(start)) }
      let written = [50, usual, 900, 900, 80, 901].filter { limiter.admits("slow", magnitude: $0, at: at(start)) }
      let held = limiter.sweep(at: at(start + 10_000))
      #expect(written == [900, 901])
      #expect(held == [LogLimiter.SuppressedLines(event: "slow", count: 4)])
    }
  }

  @Test("A frequent event does not suppress other events")
  func independence() {
    var limiter = LogLimiter()
    for _ in 0..<100 { _ = limiter.admits("flood", at: at(0)) }
    let startedIsWritten = limiter.admits("started", at: at(1))
    let held = limiter.finish(at: at(2))
    #expect(startedIsWritten)
    #expect(held == [LogLimiter.SuppressedLines(event: "flood", count: 90)])
  }

  @Test("With any number of events, memory is limited and every line is counted")
  func manyNames() {
    var limiter = LogLimiter()
    var admitted = 0
    for index in 0..<5000 where limiter.admits("event \(index)", at: at(0)) { admitted += 1 }
    let held = limiter.finish(at: at(1)).reduce(0) { $0 + $1.count }
    #expect(admitted == LogLimiter.maximumEvents + LogLimiter.linesPerWindow)
    #expect(admitted + held == 5000)
  }

  func at(_ millisecond: Int) -> Instant { Instant.zero + .milliseconds(millisecond) }
}

@Suite("Log output")
struct LogTests {
  @Test("Lines arrive complete, and lines below the log level are left out")
  func threads() throws {
    var ends: [Int32] = [0, 0]
    try #require(pipe(&ends) == 0)
    let log = Log(level: .info, format: .json, to: LogDescriptor(ends[1]), on: LinuxMachine())
    log.debug("hidden", "never built", ["n": 1])
    log.info("a", "first", ["n": 1])
    log.error("b")
    close(ends[1])
    let lines = try readAll(ends[0]).split(separator: "\n").map { try JSONValue(parsing: String($0)) }
    #expect(lines.map { $0["event"]?.string } == ["a", "b"])
    #expect(lines[0]["n"]?.integer == 1)
  }

  @Test("If the output blocks, lines are dropped and counted, and the caller does not wait")
  func fullPipe() throws {
    var ends: [Int32] = [0, 0]
    try #require(pipe(&ends) == 0)
    let log = Log(level: .debug, format: .json, to: LogDescriptor(ends[1]), on: LinuxMachine())
    let filler = String(repeating: "x", count: 900)
    // Much more than a pipe can hold.
    for index in 0..<400 { log.debug("fill", filler, ["index": .number(index)]) }
    var drain = [UInt8](repeating: 0, count: 1 << 20)
    let held = read(ends[0], &drain, drain.count)
    #expect(held > 0 && held < 400 * 900)
    log.info("after")
    close(ends[1])
    let lines = try readAll(ends[0]).split(separator: "\n").map { try JSONValue(parsing: String($0)) }
    #expect(lines.contains { $0["event"]?.string == "log-dropped" && ($0["dropped"]?.integer ?? 0) > 0 })
    #expect(lines.last?["event"]?.string == "after")
  }

  func readAll(_ descriptor: Int32) -> String {
    var bytes: [UInt8] = []
    var chunk = [UInt8](repeating: 0, count: 65536)
    while true {
      let count = read(descriptor, &chunk, chunk.count)
      guard count > 0 else { break }
      bytes += chunk[0..<count]
    }
    close(descriptor)
    return String(decoding: bytes, as: UTF8.self)
  }
}
