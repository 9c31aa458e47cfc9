import Core
import EdgeKit
import Reading
import ShardAPI

/// A protocol for scripts and simple devices. Every command is one line of text.
///
/// ```
/// SUB FILTER        subscribes; each message arrives as "MSG TOPIC TEXT"
/// PUB TOPIC TEXT    publishes; the answer is "OK POSITION" or "ERR REASON"
/// ```
struct LinePlugin: Plugin {
  /// With this, the node has the options `--lines ADDRESS` and `--lines-tls ADDRESS`.
  static let listener = ListenerProtocol(
    "Lines", option: "lines", tlsOption: "lines-tls", applicationProtocols: ["lines"])
  static let listeners = [listener]

  func install(in registry: Registry) {
    let transport = registry.transport("lines")
    let session = LineProtocol(transport, registry.addFormat(LineEncoder(), of: transport))
    registry.listeners[Self.listener] = Registry.Listener(makeSession: { session })
  }
}

/// Each message is encoded once for all subscribers.
final class LineEncoder: EventEncoder {
  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    guard !record.flags.contains(.noMessage) else { return }
    let text = "MSG \(record.topic.text) \(record.payload.text)"
    buffer.append(text: text.split(whereSeparator: \.isNewline).joined(separator: " ") + "\n")
  }
}

/// It keeps no state, so all clients of an event loop share one object.
final class LineProtocol: ClientProtocol {
  static let longestLine = 64 << 10

  let profile: ClientProfile
  private let format: EventFormat

  init(_ transport: Transport, _ format: EventFormat) {
    profile = ClientProfile(transport, traits: .keepsNoInput)
    self.format = format
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    let bytes = input.bytes
    var start = 0
    for end in bytes.byteOffsets where bytes.byte(at: end) == UInt8(ascii: "\n") {
      do throws(Problem) { try handle(bytes.text(start..<end), client) } catch {
        answer("ERR \(error.detail)", client)
      }
      start = end + 1
    }
    guard bytes.byteCount - start > Self.longestLine else { return start }
    answer("ERR A line can have at most \(Self.longestLine) bytes.", client)
    client.closeWhenSent()
    return bytes.byteCount
  }

  private func handle(_ line: String, _ client: Client) throws(Problem) {
    let words = line.split(separator: " ", maxSplits: 2).map(String.init)
    switch (words.first, words.count) {
    case ("PUB", 3): _ = try client.publish(Bytes(words[2]), to: Bytes(words[1]))
    case ("SUB", 2):
      let filter: Filter
      do throws(TopicError) { filter = try Filter(words[1]) } catch { throw Problem(.badRequest, error.description) }
      try client.subscribe(to: ReadQuery(filters: [filter], start: .latest), as: format, advancing: nil)
    default: throw Problem(.badRequest, "Use SUB FILTER or PUB TOPIC TEXT.")
    }
  }

  /// The message is stored, or it was refused.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _): answer("OK \(Position(shard, offset))", client)
    case .refused(let error): answer("ERR \(Problem(error).detail)", client)
    }
  }

  private func answer(_ line: String, _ client: Client) { client.write { $0.append(text: line + "\n") } }
}
