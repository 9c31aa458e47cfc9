// max_len: 512
import Core

@testable import Pusher

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    [
      #"{"event":"pusher:subscribe","data":{"channel":"presence-a","auth":"k:00ff","channel_data":"{}"}}"#,
      #"{"event":"pusher:signin","data":"{\"auth\":\"k:0\",\"user_data\":\"{}\"}"}"#,
      #"{"event":"client-a","channel":"private-a","data":[1]}"#, #"{"user_id":1,"user_info":{"a":null}}"#,
      #"{"name":"a","data":"b","channels":["a","private-encrypted-cache-b"],"socket_id":"1.2","info":"user_count"}"#,
      #"{"batch":[{"name":"a","data":"","channel":"b"}]}"#, "#server-to-user-ann", "app/private/a",
      "auth_key=k&auth_timestamp=9223372036854775807&body_md5=%30",
    ].map { Array($0.utf8) }
  }
  return 0
}

/// No decoder traps, and only a public channel has a topic that needs no signature.
@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = Bytes(copied(start, count))
  if case .event(_, let channel, let data, _) = try? ClientMessage(input) {
    insist(UTF8Validator.isValid(data.bytes), "the data cannot be in a text frame")
    check(channel)
  }
  for triggers in [try? Trigger.all(inEvent: input), try? Trigger.all(inBatch: input)] {
    for trigger in triggers ?? [] { check(trigger.event.channel) }
  }
  for case let channel? in [try? Channel(input.text), Channel(topic: input)] { check(channel) }
  _ = try? PusherUser(channelData: input.text)
  _ = [UInt8](hexadecimal: input.text)
  if let query = try? SignedQuery(0..<input.count, in: input.bytes) {
    try? query.checkTime(at: WallTime(milliseconds: 0))
    try? query.check(body: Bytes(query.signedText(method: "GET", path: "/")))
  }
  return 0
}

private func check(_ channel: Channel) {
  let topic = channel.topic(in: "app/").bytes
  insist(Topic.validationError(topic.bytes) == nil, "the topic of a channel is not valid")
  insist(Channel(topic: topic) == channel, "the topic belongs to another channel")
  let isOpen = topic.array.count { $0 == UInt8(ascii: "/") } == 1
  insist(isOpen == (channel.kind == .public), "the filter of the public channels is wrong for \(channel.name)")
}
