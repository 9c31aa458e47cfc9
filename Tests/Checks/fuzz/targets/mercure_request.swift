// max_len: 512
import Core
import JSON
import ShardAPI

@testable import Mercure

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    [
      "topic=/b/1&topic=/u/?t=%2B%23^&private&id=a&retry=5&type=t&data=x\ntopic=/b/{id}{/a,b*}&match=*\n"
        + #"{"mercure":{"subscribe":["/u/{?t}","{+a}"],"payload":{"a":1}}}"#,
      "topic=https://a.b/c/d?e\nmatch_urlpattern=https://a.b/:x{/:y}?&match_urlpattern=/*\n"
        + #"{"exp":1,"authorization_details":[{"type":"https://mercure.rocks/authorization-detail","actions":["subscribe"],"topics":[{"match":"/:a","match_type":"urlpattern"}]}]}"#,
    ].map { Array($0.utf8) }
  }
  return 0
}

/// The lines are an update, the query of a subscriber, and its claims. The subscriber gets one record of the update if
/// the specification says that it gets the update, and otherwise none.
@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = copied(start, count)
  _ = SubscriptionName(path: input)?.id
  let lines = input.split(separator: UInt8(ascii: "\n"), maxSplits: 2).map { Bytes(Array($0)) }
  // Any line may be refused.
  if lines.count == 3 { try? check(body: lines[0], query: lines[1], token: lines[2]) }
  return 0
}

private func check(body: Bytes, query: Bytes, token: Bytes) throws {
  let hub = HubTopics(prefix: "@hub/")
  let granted = try Claims(JSONValue(parsing: token.bytes), text: token, for: .subscribe).selectors
  let interest = try UpdateFilter(Form(query.bytes), granted: granted, in: hub)
  let update = try Update(Form(body.bytes))
  var records = ByteBuffer()
  for name in update.topics {
    let topic = try hub.topic(name, in: update.isPrivate ? .private : .public)
    RecordDraft().encode(
      topic: topic.description, properties: try update.properties().encoded.array, payload: [], into: &records)
  }
  let received = records.withUnsafeBytes { memory in
    RecordSequence(trusting: memory).count { record in
      interest.filters.contains { $0.matches(record.topic) } && interest.accepts(record)
    }
  }
  let isSelected = update.topics.contains { interest.selectors.matches($0.bytes) }
  let isAllowed = !update.isPrivate || update.topics.contains { granted.matches($0.bytes) }
  insist(received == (isSelected && isAllowed ? 1 : 0), "the update is delivered \(received) times")
}
