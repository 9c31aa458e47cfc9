import Core
import EdgeKit
import JSON
import ShardAPI

/// Encodes stored messages as lines of JSON, which `tidings pub --events` and `/v1/publish` accept.
struct EventLineEncoder {
  /// Why a record is left out.
  enum Omission {
    case expired
    /// The record is internal data of the cluster.
    case internalRecord
  }

  let cluster: String
  let now: WallTime

  /// Appends the record as one line. Returns the reason if the record is left out.
  func append(_ record: RecordView, _ shard: ShardID, into buffer: inout ByteBuffer) -> Omission? {
    if record.topic.first == UInt8(ascii: "$") { return .internalRecord }
    let closes = record.flags.contains(.close)
    let isExpired = record.isExpired(at: now)
    // A topic stays closed when its last message expires.
    if isExpired, !closes { return .expired }
    buffer.appendObject { json in
      json.member("topic", text: record.topic.bytes)
      json.member("position", "\(shard).\(record.offset)")
      json.member("time", record.time)
      if !record.sender.isEmpty {
        json.member("sender", text: record.sender.bytes)
      }
      json.member("key", key(of: record, shard))
      if record.flags.contains(.clear) {
        json.member("type", "tidings.cleared")
      } else if isExpired || record.flags.contains(.noMessage) {
        json.member("type", "tidings.closed")
      } else {
        appendMessage(record, &json)
      }
      if MessageProperties.areIn(record), !isExpired { json.members(ofPropertiesIn: record) }
      if closes { json.member("close", true) }
    }
    buffer.append(UInt8(ascii: "\n"))
    return nil
  }

  private func appendMessage(_ record: RecordView, _ json: inout JSONBuilder) {
    if !record.type.isEmpty {
      json.member("type", text: record.type.bytes)
    }
    if !record.contentType.isEmpty {
      json.member("datacontenttype", text: record.contentType.bytes)
    }
    if record.timeToLiveMilliseconds > 0 {
      // The republished message lives only for the time that is left.
      let left = Int64(record.timeToLiveMilliseconds) - max(0, now.milliseconds - record.time.milliseconds)
      json.member("ttl", TimeSpan.milliseconds(Int(left)).text)
    }
    if record.flags.contains(.retain) { json.member("retain", true) }
    appendPayload(record, &json)
  }

  /// Returns the line's idempotency key, so that publishing the line again creates no duplicate.
  ///
  /// The publisher's own key is used if it has no owner. Keys with an owner are not used, because different users can
  /// choose the same key, and because they contain a zero byte, as keys from edges do. Otherwise the key consists of
  /// the cluster, the position and the checksum, so every export of a message has the same key, from any broker.
  private func key(of record: RecordView, _ shard: ShardID) -> String {
    if !record.key.isEmpty, !record.key.contains(0), let own = String(validating: record.key, as: UTF8.self) {
      return own
    }
    return "rescued-\(cluster)-\(shard).\(record.offset)-\(String(record.checksum, radix: 16))"
  }

  private func appendPayload(_ record: RecordView, _ json: inout JSONBuilder) {
    let type = String(decoding: record.contentType, as: UTF8.self).lowercased()
    if record.flags.contains(.json) {
      json.value("data") { $0.append(compacting: record.payload.bytes) }
    } else if record.flags.contains(.text), !type.contains("json") {
      json.member("data", text: record.payload.bytes)
    } else {
      json.plainText("data_base64") { Base64.append(encoded: record.payload.bytes, into: &$0) }
    }
  }
}
