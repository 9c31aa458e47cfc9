internal import Core
internal import JSON

/// Extracts the topic and the payload of an event.
enum EventPayload {
  static func topic(of json: RawSpan) throws(JSONError) -> String {
    var reader = JSONObjectReader(json)
    while let member = try reader.next() {
      if JSONText.member(member, in: json, isNamed: "topic"), member.kind == .string {
        return try JSONText.string(json, member.value)
      }
    }
    return ""
  }

  /// Appends the payload of the event in `json` as it was published. An event without payload appends nothing.
  ///
  /// If `data` is a string, the payload is its text. Only if the content type is JSON, the payload is the JSON string
  /// with its quotes.
  static func append(of json: RawSpan, into buffer: inout ByteBuffer) throws(JSONError) {
    var data: JSONMember?
    var isJSON = false
    var reader = JSONObjectReader(json)
    while let member = try reader.next() {
      if JSONText.member(member, in: json, isNamed: "data") {
        data = member
      } else if JSONText.member(member, in: json, isNamed: "datacontenttype"), member.kind == .string {
        isJSON = PublishOptions.isJSON(try JSONText.string(json, member.value))
      } else if JSONText.member(member, in: json, isNamed: "data_base64"), member.kind == .string {
        let text = json.extracting(member.value.lowerBound + 1..<member.value.upperBound - 1)
        let isDecoded = Base64.append(decoded: text, into: &buffer)
        // Invalid base64 is printed as it is, so that nothing is hidden.
        if !isDecoded { buffer.append(text) }
      }
    }
    guard let data else { return }
    if data.kind == .string, !isJSON {
      try JSONText.decodeString(json, data.value, into: &buffer)
    } else {
      buffer.append(compacting: json.extracting(data.value))
    }
  }
}

/// Describes a gap notice as text.
enum GapNotice {
  static func text(_ json: RawSpan) -> String {
    let value: JSONValue
    do throws(JSONError) {
      value = try JSONValue(parsing: json)
    } catch {
      return "gap: \(json.text(0..<json.byteCount))"
    }
    let count = value["skipped"]?.integer.map { $0 == 1 ? "1 message" : "\($0) messages" } ?? "some messages"
    switch value["reason"]?.string {
    case "expired": return "gap: \(count) expired before this subscriber read them"
    case "truncated": return "gap: the last messages exceed 10,000 or 4 MiB; starting with the newest of them"
    case "foreign": return "gap: the cursor belongs to another cluster; continuing at the oldest stored message"
    case "future": return "gap: the cursor is beyond the end of the log; continuing with new messages"
    case let reason?: return "gap: \(count) missing (\(reason))"
    case nil: return "gap: \(count) missing"
    }
  }
}
