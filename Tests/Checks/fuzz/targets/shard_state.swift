// max_len: 2048
import Consumers
import Core
import FeatureKit
import MQTTSessions
import Shard
import ShardAPI
import ConsumerGroups
import Streams

private var tables: FeatureTables {
  FeatureTables([ConsumerTable.self, SessionTable.self, GroupTable.self, StreamTable.self])
}

/// The body of an entry with those of the commands that a leader accepts.
private func encoded(_ commands: [ShardCommand]) -> [UInt8] {
  var entry = CommandEntry()
  for command in commands { _ = entry.add(command, for: tables) }
  return entry.body.withUnsafeBytes { Array($0) }
}

private let commands: [ShardCommand] = {
  let cursor = Cursor(
    cluster: ClusterID(7), positions: [Position(ShardID(0), Offset(3)), Position(ShardID(9), Offset(.max))])
  let filters = [try? Filter("a/+"), try? Filter("#")].compactMap { $0 }
  let opening = SessionOpening(client: Bytes("c"), owner: .blank, nonce: 1, isClean: false, expiry: 9, will: .blank)
  let consumers: [ConsumerOperation] = [
    .open(name: "c", filters: filters, cursor: cursor), .acknowledge(name: "c", cursor: cursor, reset: true),
  ]
  return consumers.map { .feature(.consumers, .value($0)) } + [.forgetTopics(before: Offset(2))]
    + ([.open(opening)] + SessionChange.blanks).map { .feature(.sessions, .value($0)) }
    + GroupCommand.blanks.reversed().map { .feature(.sharedSubscriptions, .value($0)) }
}()

private let snapshot: [UInt8] = {
  var state = ShardState(tables: tables)
  var log = ByteBuffer()
  for number in 1...4 {
    var draft = RecordDraft()
    draft.flags = number == 2 ? .retain : []
    let start = log.count
    draft.encode(topic: "t/\(number % 2)", key: "k\(number)", payload: [1, 2], into: &log)
    let stamp = RecordStamp(offset: Offset(UInt64(number)), previous: .zero, time: WallTime(milliseconds: 5), term: 1)
    log.withUnsafeMutableBytes { stamp.stamp($0.baseAddress! + start) }
  }
  let body = encoded(commands)
  let stamp = RecordStamp(offset: Offset(5), previous: .zero, time: WallTime(milliseconds: 6), term: 1)
  body.withUnsafeBytes { ControlEntry.append(.command, body: $0, stamp: stamp, into: &log) }
  let entries = log.freeze()
  var outcomes: [CommandOutcome] = []
  entries.withUnsafeBytes { memory in
    for entry in RecordSequence(trusting: memory) {
      insist((try? state.apply(entry, outcomes: &outcomes)) != nil, "a valid entry is refused")
    }
  }
  var encoder = SnapshotEncoder(state)
  return written { buffer in while !encoder.encode(into: &buffer, limit: 1 << 20) {} }
}()

/// The first byte selects the format of the rest: commands or a snapshot.
@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    [[0] + encoded(commands), [1] + snapshot]
      + commands.map { command in [0] + encoded([command]) }
  }
  return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let input = copied(start, count)
  guard let form = input.first else { return 0 }
  let bytes = Bytes(Array(input.dropFirst()))
  if form & 1 == 0 {
    guard let commands = bytes.withUnsafeBytes({ try? ShardCommand.decode($0) }) else { return 0 }
    let again = Bytes(encoded(commands))
    insist(again == bytes || again.count < bytes.count, "\(commands) change when they are encoded again")
    apply(again)
  } else {
    guard let state = try? ShardState(snapshot: bytes, tables: tables) else { return 0 }
    var encoder = SnapshotEncoder(state)
    let again = Bytes(written { buffer in while !encoder.encode(into: &buffer, limit: 1 << 20) {} })
    insist((try? ShardState(snapshot: again, tables: tables)) != nil, "a snapshot of the decoded state is refused")
  }
  return 0
}

/// Applies the decoded commands to a state.
private func apply(_ body: Bytes) {
  var entry = ByteBuffer()
  let stamp = RecordStamp(offset: Offset(1), previous: .zero, time: WallTime(milliseconds: 6), term: 1)
  body.withUnsafeBytes { ControlEntry.append(.command, body: $0, stamp: stamp, into: &entry) }
  var state = ShardState(tables: tables)
  var outcomes: [CommandOutcome] = []
  entry.withUnsafeBytes {
    insist(
      (try? state.apply(RecordView(trusting: $0.baseAddress!), outcomes: &outcomes)) != nil,
      "an accepted command cannot be applied")
  }
  insist(
    (try? ShardState(snapshot: state.snapshot(), tables: tables)) != nil, "the snapshot after the commands is refused")
}
