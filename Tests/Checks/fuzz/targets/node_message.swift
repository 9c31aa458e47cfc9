// with: Tests/Unit/Cluster/Wire/MessageSource.swift Tests/Unit/Cluster/Wire/MessageSource+Groups.swift Tests/Unit/Cluster/Wire/MessageSource+Sessions.swift
// max_len: 2048
import Consumers
import Core
import MQTTSessions
import Presence
import ShardAPI
import ConsumerGroups
import Streams
import TestSupport
import Wire

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    var source = MessageSource(seed: 1)
    return source.allForms().compactMap { message in try? encoded(message) }
  }
  return 0
}

/// The offsets of the records in a push and of the entries in an append.
private let pushAt = 21
private let appendAt = 52

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  var bytes = copied(start, count)
  var at = 0
  frames: while true {
    switch WireFrame.next(in: bytes.span.bytes.extracting(at..<bytes.count), limit: 4096) {
    case .needMore(let more):
      insist(more > 0, "more bytes are needed, but the number is 0")
      break frames
    case .refused: break frames
    case .frame(let frame):
      insist(frame.length > 0 && frame.length <= bytes.count - at, "a frame beyond the end of the input")
      read(Array(bytes[at..<at + frame.length]))
      at += frame.length
    }
  }
  guard bytes.count >= WireFrame.headerSize else { return 0 }
  withUnsafeBytes(of: UInt32(bytes.count).littleEndian) { for place in 0..<4 { bytes[place] = $0[place] } }
  read(bytes)
  switch bytes[4] {
  case WireKind.reply.rawValue: seal(&bytes, from: pushAt)
  case WireKind.replica.rawValue: seal(&bytes, from: appendAt)
  default: return 0
  }
  read(bytes)
  return 0
}

private func read(_ bytes: [UInt8]) {
  guard let message = try? NodeMessage(decoding: Bytes(bytes)) else { return }
  // The first four bytes are the length.
  let again = try? encoded(message).dropFirst(4)
  insist(again?.equalsWithoutAdditions(bytes.dropFirst(4)) == true, "\(message) is encoded differently")
  switch message {
  case .request(_, let request): if case .feature(let request) = request.operation { read(request.message) }
  case .reply(_, .feature(let reply)):
    if case .answer(_, .success(let message)) = reply.content { read(message) }
    if case .push(let message, _) = reply.content { read(message) }
  default: break
  }
}

/// Links pass the messages of features on as bytes.
private func read(_ message: FeatureMessage) {
  guard case .encoded(let bytes) = message else { return }
  let types: [any Coded.Type] = [
    ConsumerOperation.self, Consumer.self, PresenceOperation.self, PresenceAnswer.self, PresencePush.self,
    Attachment.Signal.self,
    SessionOperation.self, SessionAnswer.self, SessionNotice.self, GroupRequest.self, GroupPush.self,
    StreamLookup.self, StreamAnswer.self,
  ]
  for value in types.compactMap({ try? $0.init(decoding: bytes) }) {
    insist((try? value.encoded())?.array.equalsWithoutAdditions(bytes.array) == true, "\(value) is encoded differently")
  }
}
