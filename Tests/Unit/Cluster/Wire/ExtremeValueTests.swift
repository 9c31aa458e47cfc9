import Core
import Raft
import Replica
import ShardAPI
import ConsumerGroups
import Testing

@testable import Wire

@Suite("Well-formed messages with values that no node sends")
struct ExtremeValueTests {
  private let shard = ShardID(1 as UInt16)
  private let edge = EdgeLoopID(1)

  /// A record with offset 5.
  private func record(previous: UInt64 = 4, time: Int64 = 1) -> Bytes {
    var source = MessageSource(seed: 1)
    var buffer = ByteBuffer()
    buffer.append(source.records(1, from: 5, isStamped: false))
    let stamp = RecordStamp(offset: Offset(5), previous: Offset(previous), time: WallTime(milliseconds: time), term: 1)
    buffer.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
    return buffer.freeze()
  }

  private func refusal(of message: NodeMessage) throws -> WireError? {
    if case .failure(let error) = decoded(try encoded(message)) { return error }
    return nil
  }

  private func append(_ entries: Bytes) -> NodeMessage {
    let append = AppendEntries(
      term: 1, previous: LogPosition(offset: Offset(4), term: 1), entries: entries, committed: .zero)
    return .replica(shard, .raft(.append(append), incarnation: 0))
  }

  @Test("A record whose age cannot be calculated reaches neither a log nor an edge", arguments: [Int64.min, Int64.max])
  func times(time: Int64) throws {
    let push = FeedPush(shard: shard, pieces: [record(time: time)], upTo: Offset(5))
    #expect(try refusal(of: .reply(edge: edge, .push(push))) == .outOfBounds)
    #expect(try refusal(of: append(record(time: time))) == .raft(.outOfBounds))
  }

  @Test("An appended entry refers only to earlier ones, and an erased one ends within the limit")
  func references() throws {
    func erased(through last: UInt64) -> Bytes {
      var buffer = ByteBuffer()
      let stamp = RecordStamp(offset: Offset(5), previous: Offset(last), time: WallTime(milliseconds: 1), term: 1)
      ControlEntry.append(.erased, body: UnsafeRawBufferPointer(start: nil, count: 0), stamp: stamp, into: &buffer)
      return buffer.freeze()
    }
    #expect(try refusal(of: append(record())) == nil)
    #expect(try refusal(of: append(record(previous: 900))) == .raft(.contradiction))
    #expect(try refusal(of: append(erased(through: 5))) == nil)
    #expect(try refusal(of: append(erased(through: 900))) == nil)
    #expect(try refusal(of: append(erased(through: .max))) == .raft(.outOfBounds))
  }

  @Test("A group cannot acknowledge an offset that its shard could not apply")
  func groupOffsets() throws {
    let group = GroupName(name: Bytes("g"), filter: try Filter("#"))
    let request = ShardRequest(edge: edge, ticket: Ticket(1), .group(group, .acknowledge([Offset(1 << 62)])))
    #expect(throws: WireError.outOfBounds) { try encoded(.request(shard, request)) }
    #expect(throws: CodingError.outOfBounds) {
      try GroupOperation(decoding: Bytes([2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x40] as [UInt8]))
    }
  }
}
