import Core
import Shard
import ShardAPI
import Streams

/// Writes the log entries that drive a state machine, and stores them.
struct LogWriter {
  var entries: [Bytes] = []
  var time = WallTime(milliseconds: 1_000_000)
  /// The newest offset of each topic, for the `previous` offset of its next record.
  var heads: [String: Offset] = [:]

  var nextOffset: Offset { Offset(UInt64(entries.count) + 1) }

  mutating func record(
    _ topic: String, _ payload: String = "x", key: String = "", flags: RecordFlags = [], timeToLive: UInt32 = 0,
    change: StreamChange? = nil
  ) -> Bytes {
    var draft = RecordDraft()
    draft.flags = flags
    draft.timeToLiveMilliseconds = timeToLive
    var buffer = ByteBuffer()
    var properties = ByteBuffer()
    change?.encode(into: &properties)
    draft.encode(
      topic: topic, type: "t", contentType: "text/plain", key: key, properties: properties.freeze().array,
      payload: Array(payload.utf8), into: &buffer)
    let stamp = RecordStamp(offset: nextOffset, previous: heads[topic] ?? .zero, time: time, term: 1)
    buffer.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
    heads[topic] = nextOffset
    return append(buffer)
  }

  mutating func command(_ commands: [ShardCommand]) -> Bytes { nonMessage(.command, try! encoded(commands)) }

  mutating func nonMessage(_ kind: EntryKind, _ body: [UInt8]) -> Bytes {
    var buffer = ByteBuffer()
    body.withUnsafeBytes {
      ControlEntry.append(
        kind, body: $0, stamp: RecordStamp(offset: nextOffset, previous: .zero, time: time, term: 1), into: &buffer)
    }
    return append(buffer)
  }

  private mutating func append(_ buffer: consuming ByteBuffer) -> Bytes {
    let entry = buffer.freeze()
    entries.append(entry)
    return entry
  }
}

extension ShardState {
  @discardableResult mutating func apply(_ entry: Bytes) throws -> [Outcome] {
    var outcomes: [CommandOutcome] = []
    let failure: ShardStateError? = entry.withUnsafeBytes {
      do throws(ShardStateError) {
        try apply(RecordView(trusting: $0.baseAddress!), outcomes: &outcomes)
        return nil
      } catch { return error }
    }
    if let failure { throw failure }
    return outcomes.map(Outcome.init)
  }

  func newest(_ topic: String) -> UInt64 { Bytes(topic).withUnsafeBytes { topics.newest($0).value } }
  func retained(_ topic: String) -> Bytes? { Bytes(topic).withUnsafeBytes { topics.retainedValue($0) } }
}

extension Bytes {
  var payloadText: String {
    withUnsafeBytes { String(decoding: RecordView(trusting: $0.baseAddress!).payload, as: UTF8.self) }
  }
}
