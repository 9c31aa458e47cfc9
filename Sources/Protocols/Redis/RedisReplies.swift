internal import Core
internal import Presence
internal import EdgeKit
internal import ShardAPI

/// The version of the wire format. A client chooses it with HELLO.
enum RESPVersion: Int { case two = 2, three = 3 }

/// The values of RESP. Version 2 has no maps, pushes or null, and uses arrays and strings for them.
extension ByteBuffer {
  @inline(__always) mutating func appendHead(_ type: Unicode.Scalar, _ number: Int) {
    append(UInt8(ascii: type))
    append(decimal: number)
    append("\r\n")
  }

  mutating func append(integer: Int) { appendHead(":", integer) }

  @inline(__always) mutating func append(string: RawSpan) {
    appendHead("$", string.byteCount)
    append(string)
    append("\r\n")
  }

  mutating func append(string: String) {
    string.withBytes { append(string: $0) }
  }

  /// Text that is meant to be read by people.
  mutating func append(verbatim text: String, _ version: RESPVersion) {
    guard version == .three else { return append(string: text) }
    appendHead("=", text.utf8.count + 4)
    append(text: "txt:\(text)\r\n")
  }

  mutating func appendNull(_ version: RESPVersion) { if version == .two { append("$-1\r\n") } else { append("_\r\n") } }
  mutating func appendMap(of pairs: Int, _ version: RESPVersion) {
    version == .two ? appendHead("*", 2 * pairs) : appendHead("%", pairs)
  }
  mutating func appendPush(of count: Int, _ version: RESPVersion) { appendHead(version == .two ? "*" : ">", count) }

  /// The text may repeat what the client has sent, so line breaks are replaced.
  mutating func append(error: RedisError) {
    append(UInt8(ascii: "-"))
    for byte in error.text.utf8 {
      append(byte == UInt8(ascii: "\r") || byte == UInt8(ascii: "\n") ? UInt8(ascii: " ") : byte)
    }
    append("\r\n")
  }
}

/// An error reply. Clients match on its first word, and some on more, so errors that Redis also has use its exact text.
struct RedisError: Error {
  let text: String

  init(code: String = "ERR", _ text: String) { self.text = "\(code) \(text)" }

  init(_ problem: Problem) {
    let lacksPermission = problem.cause == nil && (problem.kind == .forbidden || problem.kind == .unauthorized)
    self =
      lacksPermission
      ? RedisError(code: "NOPERM", "this user has no permissions to access one of the channels used as arguments")
      : RedisError(problem.detail)
  }

  static var syntax: RedisError { RedisError("syntax error") }
  static var longChannel: RedisError {
    RedisError("The topic of a channel can have at most \(Topic.maximumLength) bytes.")
  }

  static func argumentCount(of command: String) -> RedisError {
    RedisError("wrong number of arguments for '\(command)' command")
  }

  static func unknownCommand(_ request: RedisRequest) -> RedisError {
    RedisError(
      "unknown command '\(request.text(0))'. Tidings stores no keys: it has only the commands for publishing and subscribing."
    )
  }

  static func unknownSubcommand(_ request: RedisRequest) -> RedisError {
    RedisError(
      "unknown subcommand '\(request.text(1))'. Tidings stores no keys: it has only the commands for publishing and subscribing."
    )
  }
}

/// Encodes `message` and `smessage`. They are the same for all subscribers of a channel.
final class RedisMessageEncoder: EventEncoder {
  /// Redis has no way to tell a subscriber that a channel has ended.
  let endsWithTopics = false
  private let version: RESPVersion
  private let prefix: ChannelPrefix

  init(_ version: RESPVersion, _ prefix: ChannelPrefix) {
    self.version = version
    self.prefix = prefix
  }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    if record.hasMessage { append(record, into: &buffer) }
  }

  func append(_ record: RecordSpan, into buffer: inout ByteBuffer) {
    let topic = record.topic
    let isSharded = ChannelName.isSharded(topic)
    ChannelName.withName(of: topic, sharded: isSharded) { channel in
      buffer.append(UInt8(ascii: version == .two ? "*" : ">"))
      if isSharded { buffer.append("3\r\n$8\r\nsmessage\r\n") } else { buffer.append("3\r\n$7\r\nmessage\r\n") }
      buffer.append(string: prefix.channel(of: channel))
      buffer.append(string: record.payload)
    }
  }
}

extension RecordSpan {
  /// False if the record only closes its topic, or removes the current value.
  var hasMessage: Bool { flags.isDisjoint(with: [.noMessage, .clear]) }
}
