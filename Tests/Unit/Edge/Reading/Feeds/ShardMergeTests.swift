import Core
import Testing

@testable import Reading
@testable import ShardAPI

/// A record with a time and with the key of an edge or of its publisher.
private func record(_ offset: UInt64, time: Int64, key: [UInt8] = []) -> Bytes {
  var buffer = ByteBuffer()
  let key = Bytes(key)
  RecordDraft().encode(topic: RawSpan(), key: key.bytes, payload: RawSpan(), into: &buffer)
  buffer.withUnsafeMutableBytes {
    RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: time), term: 1).stamp(
      $0.baseAddress.unsafelyUnwrapped)
  }
  return buffer.freeze()
}

extension EdgeKey {
  fileprivate mutating func next() -> [UInt8] { withNext { Array($0) } }
}

@Suite("Order of messages from several shards")
struct ShardMergeTests {
  private func order(_ merge: inout ShardMerge, most: Int = .max) -> (visited: [String], end: ShardMerge.End) {
    var visited: [String] = []
    let end = merge.forEach { shard, record in
      guard visited.count < most else { return false }
      visited.append("\(shard).\(record.offset)")
      return true
    }
    return (visited, end)
  }

  @Test("Messages of one edge keep its order, even if the clocks of the shards' leaders differ")
  func sameEdge() {
    var edge = EdgeKey(edge: 7)
    let keys = (0..<4).map { _ in edge.next() }
    var merge = ShardMerge()
    merge.add([record(1, time: 50, key: keys[0]), record(2, time: 51, key: keys[3])], of: ShardID(0))
    merge.add([record(1, time: 10, key: keys[1]), record(2, time: 11, key: keys[2])], of: ShardID(1))
    #expect(order(&merge) == (["0.1", "1.1", "1.2", "0.2"], .complete))
  }

  @Test("Messages of different edges, and those with keys of their publishers, are ordered by time")
  func byTime() {
    var one = EdgeKey(edge: 1)
    var other = EdgeKey(edge: 2)
    for _ in 0..<9 { _ = one.next() }
    var merge = ShardMerge()
    merge.add([record(1, time: 1, key: one.next()), record(2, time: 4, key: Array("own".utf8))], of: ShardID(0))
    merge.add([record(1, time: 2, key: other.next()), record(2, time: 3, key: Array("own".utf8))], of: ShardID(1))
    merge.add([record(1, time: 3)], of: ShardID(2))
    #expect(order(&merge) == (["0.1", "1.1", "1.2", "2.1", "0.2"], .complete))
  }

  @Test("The messages of a shard are never reordered, whatever their times are")
  func shardOrder() {
    var merge = ShardMerge()
    merge.add([record(1, time: 90), record(2, time: 10), record(3, time: 20)], of: ShardID(0))
    merge.add([record(1, time: 50)], of: ShardID(1))
    #expect(order(&merge).visited == ["1.1", "0.1", "0.2", "0.3"])
  }

  @Test("The merge stops when a shard with more messages runs out, and returns what was not visited")
  func incomplete() {
    var merge = ShardMerge()
    merge.add([record(1, time: 1), Bytes(), record(2, time: 3)], of: ShardID(0), isComplete: false)
    var joined = ByteBuffer()
    for record in [record(1, time: 2), record(2, time: 5)] { joined.append(record) }
    merge.add([joined.freeze(), record(3, time: 6)], of: ShardID(1))
    #expect(order(&merge) == (["0.1", "1.1", "0.2"], .needsMore))
    #expect(merge.unvisited(of: ShardID(0)).isEmpty)
    #expect(
      merge.unvisited(of: ShardID(1)).map { $0.withUnsafeBytes { RecordView(trusting: $0.baseAddress!).offset } } == [
        Offset(2), Offset(3),
      ])
  }

  @Test("A message at which the visitor stops is not lost")
  func stopped() {
    var merge = ShardMerge()
    merge.add([record(1, time: 1), record(2, time: 2)], of: ShardID(0))
    merge.add([], of: ShardID(1))
    #expect(order(&merge, most: 1) == (["0.1"], .stopped))
    #expect(merge.unvisited(of: ShardID(0)).count == 1)
    #expect(order(&merge) == (["0.2"], .complete))
  }
}
