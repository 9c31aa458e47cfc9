import Core
import EdgeKit
import Feeds
import JSON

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
    var json = JSONWriter()
    json.beginObject(into: &buffer)
    json.name("topic", into: &buffer)
    json.string(record.topic, into: &buffer)
    json.member("position", "\(shard).\(record.offset)", into: &buffer)
    json.name("time", into: &buffer)
    json.timestamp(record.time, into: &buffer)
    if !record.sender.isEmpty {
      json.name("sender", into: &buffer)
      json.string(record.sender, into: &buffer)
    }
    json.member("key", key(of: record, shard), into: &buffer)
    if record.flags.contains(.clear) {
      json.member("type", "tidings.cleared", into: &buffer)
    } else if isExpired || record.flags.contains(.noMessage) {
      json.member("type", "tidings.closed", into: &buffer)
    } else {
      appendMessage(record, &json, &buffer)
    }
    if MessageProperties.areIn(record), !isExpired {
      let members = Bytes.object { $0.members(ofPropertiesIn: record) }
      // A record of MQTT may have only its payload format.
      if members.count > 2 {
        json.beginValue(into: &buffer)
        buffer.append(members.slice(1..<members.count - 1))
      }
    }
    if closes { json.member("close", true, into: &buffer) }
    json.endObject(into: &buffer)
    buffer.append(UInt8(ascii: "\n"))
    return nil
  }

  private func appendMessage(_ record: RecordView, _ json: inout JSONWriter, _ buffer: inout ByteBuffer) {
    if !record.type.isEmpty {
      json.name("type", into: &buffer)
      json.string(record.type, into: &buffer)
    }
    if !record.contentType.isEmpty {
      json.name("datacontenttype", into: &buffer)
      json.string(record.contentType, into: &buffer)
    }
    if record.timeToLiveMilliseconds > 0 {
      // The republished message lives only for the time that is left.
      let left = Int64(record.timeToLiveMilliseconds) - max(0, now.milliseconds - record.time.milliseconds)
      json.member("ttl", TimeSpan.milliseconds(Int(left)).text, into: &buffer)
    }
    if record.flags.contains(.retain) { json.member("retain", true, into: &buffer) }
    appendPayload(record, &json, &buffer)
  }

  /// Returns the idempotency key of the line, so that publishing it again creates no duplicate.
  ///
  /// This is the publisher's own key, if it has no owner: those of different users can be equal, and like those of
  /// edges they contain a zero byte. Otherwise the key consists of the cluster, the position and the checksum, so that
  /// every export of the same message has the same key, from every broker.
  private func key(of record: RecordView, _ shard: ShardID) -> String {
    if !record.key.isEmpty, !record.key.contains(0), let own = String(validating: record.key, as: UTF8.self) {
      return own
    }
    return "rescued-\(cluster)-\(shard).\(record.offset)-\(String(record.checksum, radix: 16))"
  }

  private func appendPayload(_ record: RecordView, _ json: inout JSONWriter, _ buffer: inout ByteBuffer) {
    let type = String(decoding: record.contentType, as: UTF8.self).lowercased()
    if record.flags.contains(.json) {
      json.name("data", into: &buffer)
      json.raw(record.payload.bytes, into: &buffer)
    } else if record.flags.contains(.text), !type.contains("json") {
      json.name("data", into: &buffer)
      json.string(record.payload, into: &buffer)
    } else {
      json.name("data_base64", into: &buffer)
      json.beginValue(into: &buffer)
      buffer.append(UInt8(ascii: "\""))
      Base64.append(encoded: record.payload, into: &buffer)
      buffer.append(UInt8(ascii: "\""))
    }
  }
}
