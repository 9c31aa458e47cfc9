// max_len: 512
import Core
import Presence

@testable import Redis

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    [
      "*3\r\n$7\r\nPUBLISH\r\n$12\r\nsocket.io#/#\r\n$2\r\nhi\r\n*0\r\n*-1\r\n",
      "psubscribe \"a/\\x41\\n*\" 'b\\'[c-d]' é/%41?\r\n\nPING\n", "*2\r\n$9223372036854775807\r\n",
      "subscribe x%shard %25 $a \"\"\n",
    ].map { Array($0.utf8) }
  }
  return 0
}

/// The requests do not depend on how the input is split, and each argument is a channel with a topic of its own.
@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = copied(start, count)
  for mustSignIn in [false, true] {
    let whole = requests(input, step: input.count, mustSignIn)
    for step in [1, 7] {
      insist(requests(input, step: step, mustSignIn) == whole, "the result depends on how the bytes are split")
    }
    if !mustSignIn { for name in whole.joined() { name.withUnsafeBytes(checkTopic) } }
  }
  return 0
}

private func requests(_ bytes: [UInt8], step: Int, _ mustSignIn: Bool) -> [[[UInt8]]] {
  var (decoder, found, kept) = (RedisDecoder(), [[[UInt8]]](), [UInt8]())
  for start in stride(from: 0, to: bytes.count, by: max(1, step)) {
    kept += bytes[start..<min(bytes.count, start + step)]
    while !kept.isEmpty {
      let arguments: [[UInt8]]?
      do {
        arguments = try kept.withUnsafeMutableBytes { memory in
          var span = memory.mutableBytes
          guard try decoder.decode(&span, longestRequest: 300, mustSignIn: mustSignIn) else { return nil }
          let request = decoder.request(in: span.bytes)
          if request.count > 0 {
            insist(
              RedisCommand(request) == RedisCommand(rawValue: request.keyword(0)), "the shortcut finds another command")
          }
          return (0..<request.count).map { request[$0].array }
        }
      } catch { return found + [[Array("\(error)".utf8)]] }
      guard let arguments else { break }
      insist((1...kept.count).contains(decoder.length), "a request has \(decoder.length) of \(kept.count) bytes")
      found.append(arguments)
      kept = Array(kept[decoder.length...])
      decoder.beginNext()
    }
  }
  return found
}

private func checkTopic(of name: UnsafeRawBufferPointer) {
  let prefix = ChannelPrefix("")
  for sharded in [false, true] {
    guard let topic = prefix.topic(of: name.bytes, sharded: sharded) else { continue }
    topic.bytes.withUnsafeBytes { topic in
      insist(Topic.validationError(topic.bytes) == nil && !Topic.isSystem(topic), "the topic of a channel is not valid")
      insist(
        ChannelName.withName(of: topic.bytes, sharded: sharded) { $0.isEqual(to: name.bytes) } == true,
        "the topic belongs to another channel")
      insist(
        ChannelName.withName(of: topic.bytes, sharded: !sharded) { _ in true } == nil,
        "the topic belongs to two kinds of channels")
    }
    if Topic.validationError(name.bytes) == nil,
      let channel = ChannelName.withName(of: name.bytes, sharded: sharded, { prefix.topic(of: $0, sharded: sharded) })
    {
      insist(channel?.bytes == Bytes(copying: name), "a channel has two topics")
    }
  }
  // The first half is a pattern for the second one.
  let (pattern, channel) = (Bytes(Array(name.prefix(name.count / 2))), Bytes(Array(name.dropFirst(name.count / 2))))
  var steps = 0
  guard let glob = Glob(pattern), let filter = Filter(covering: glob),
    glob.matches(channel.bytes, steps: &steps)
  else { return }
  insist(
    prefix.topic(of: channel.bytes, sharded: false)?.bytes.withUnsafeBytes(filter.matches) != false,
    "the filter of a pattern lacks a match")
}
