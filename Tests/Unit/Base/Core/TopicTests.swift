import Core
import Testing

@Suite("Topic")
struct TopicTests {
  static let longest = String(repeating: "a", count: 1024)

  @Test(
    "Valid topics are accepted",
    arguments: [
      "a", "orders/42", "/", "//", "/a", "a/", "a//b", "ünïcode/東京/🚀", "with space", "$SYS/x", "{tag}/x", "a.b-c~d",
      longest,
    ])
  func legal(text: String) throws {
    let topic = try Topic(text)
    #expect(topic.description == text)
  }

  @Test("Every byte is judged alike at every place", arguments: [7, 8, 9, 16, 21])
  func everyPlace(length: Int) {
    for place in 0..<length {
      let accepted = (0...UInt8.max).filter { byte in
        var topic = [UInt8](repeating: UInt8(ascii: "a"), count: length)
        topic[place] = byte
        return Topic.validationError(topic.span.bytes) == nil
      }
      let printable: Range<UInt8> = 0x20..<0x7f
      #expect(accepted == printable.filter { !"+#".utf8.contains($0) })
    }
  }

  @Test(
    "An invalid topic is rejected with the reason",
    arguments: [
      ("", "at least one character"), (longest + "a", "at most 1024 bytes, this one has 1025"), ("a/+/b", "wildcards"),
      ("a/#", "wildcards"),
      ("#", "wildcards"), ("a+", "wildcards"), ("a\u{0}b", "control"), ("a\nb", "control"), ("a\u{7f}", "control"),
      ("a\u{80}", "control"), ("a\u{9f}b", "control"), ("\u{1f}", "control"),
    ])
  func illegal(text: String, reason: String) {
    let error = #expect(throws: TopicError.self) { try Topic(text) }
    #expect(error?.description.contains(reason) == true, "\(String(describing: error))")
  }

  @Test("The first characters after the control characters are accepted")
  func boundaries() throws {
    _ = try Topic("\u{20}")
    _ = try Topic("\u{7e}")
    _ = try Topic("\u{a0}")
  }

  @Test(
    "Bytes that are not UTF-8 are not a topic",
    arguments: [
      [0xff], [0x61, 0xc3], [0xc0, 0xaf], [0xed, 0xa0, 0x80], [0xf4, 0x90, 0x80, 0x80], [0x80], [0xe2, 0x82, 0x61],
    ] as [[UInt8]])
  func notText(bytes: [UInt8]) {
    let problem = Topic.validationError(bytes.span.bytes)
    #expect(problem != nil)
  }

  @Test("The maximum length is in bytes, not in characters")
  func lengthInBytes() throws {
    _ = try Topic(String(repeating: "é", count: 512))
    #expect(throws: TopicError.self) { try Topic(String(repeating: "é", count: 513)) }
  }

  @Test("Topics are distributed evenly over the shards", arguments: [1, 8, 16, 64])
  func distribution(shards: Int) {
    var counts = [Int](repeating: 0, count: shards)
    let topics = 1000 * shards
    for number in 0..<topics {
      counts["sensors/\(number)/temperature".utf8Bytes { ShardMap(shards).shard(of: $0) }.index] += 1
    }
    // Six standard deviations of a fair distribution. A random failure happens once in half a billion times.
    let spread = 6 * (1000.0 * (1 - 1 / Double(shards))).squareRoot()
    for (shard, count) in counts.enumerated() {
      #expect(abs(Double(count) - 1000) <= spread, "shard \(shard) of \(shards) has \(count) of \(topics) topics")
    }
  }
}

extension String {
  func utf8Bytes<R>(_ body: (UnsafeRawBufferPointer) throws -> R) rethrows -> R {
    try Array(utf8).withUnsafeBytes(body)
  }
}
