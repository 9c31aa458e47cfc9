import Core
import Testing

@testable import Reading
@testable import ShardAPI

/// A record with a time and with the key of an edge or of its publisher.
private func record(_ offset: UInt64, time: Int64, key: [UInt8] = []) -> Bytes {
  var buffer = ByteBuffer()
  let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
  key.withUnsafeBytes {
    RecordDraft().encode(
      topic: nothing, type: nothing, contentType: nothing, key: $0, properties: nothing, payload: nothing, into: &buffer
    )
  }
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

/// A publisher sends messages to two shards. The push of the second shard arrives first.
@Suite("Waiting for earlier messages of a publisher")
struct PushSequencerTests {
  private var edge = EdgeKey(edge: 7)
  private var sequencer = PushSequencer()
  private let start = Instant(nanoseconds: 1_000_000_000)

  private mutating func push(_ shard: UInt16, _ records: [Bytes], at now: Instant) {
    sequencer.add(
      FeedPush(shard: ShardID(shard), pieces: records, upTo: Offset(100)), at: now, wallTime: WallTime(milliseconds: 6))
  }

  private mutating func deliver(at now: Instant, in order: PushSequencer.Order = .complete) -> (
    visited: [String], parts: [String]
  ) {
    var visited: [String] = []
    let parts = sequencer.deliver(at: now, in: order) { visited.append("\($0).\($1.offset)") }
    return (visited, parts.map { part in "\(part.shard) up to \(part.upTo), \(part.pieces.count)" })
  }

  private mutating func key(follows: Bool) -> [UInt8] { edge.withNext(followsOtherShard: follows) { Array($0) } }

  @Test("A message with number 0 that claims to follow another one is delivered after the usual wait")
  mutating func followsNothing() {
    let key = EdgeKey.withKey(edge: 7, number: EdgeKey.followsOtherShard) { Array($0) }
    push(1, [record(1, time: 5, key: key)], at: start)
    #expect(deliver(at: start + PushSequencer.longestWait).visited == ["1.1"])
  }

  @Test("A message waits for the previous one of its publisher, and then both are delivered in order")
  mutating func waits() {
    let keys = [key(follows: false), key(follows: true), key(follows: true)]
    push(1, [record(1, time: 5, key: keys[1])], at: start)
    #expect(deliver(at: start) == ([], []))
    #expect(sequencer.deadline == start + PushSequencer.shortestWait)
    push(0, [record(1, time: 5, key: keys[0]), record(2, time: 5, key: keys[2])], at: start)
    #expect(deliver(at: start) == (["0.1", "1.1", "0.2"], ["1 up to 100, 1", "0 up to 100, 2"]))
    #expect(sequencer.isEmpty && sequencer.deadline == nil)
  }

  @Test("It does not wait longer than the limit, because no one here may want the previous message")
  mutating func gives() {
    _ = key(follows: false)
    push(1, [record(1, time: 5, key: key(follows: true))], at: start)
    let soon = start + TimeSpan(nanoseconds: PushSequencer.shortestWait.nanoseconds - 1)
    #expect(deliver(at: soon).visited.isEmpty)
    #expect(deliver(at: start + PushSequencer.shortestWait).visited == ["1.1"])
  }

  @Test("The limit grows with the time that shards need to commit, for example on slow disks")
  mutating func slowDisks() {
    func receive(_ milliseconds: Int64) {
      for offset in 1...50 {
        let push = FeedPush(shard: ShardID(0), pieces: [record(UInt64(offset), time: 100)], upTo: Offset(1))
        sequencer.add(push, at: start, wallTime: WallTime(milliseconds: 100 + milliseconds))
        _ = deliver(at: start)
      }
    }
    receive(4)
    #expect((7...8).contains(sequencer.patience.milliseconds))
    receive(9000)
    #expect(sequencer.patience == PushSequencer.longestWait)
  }

  @Test("A waiting message holds back later ones of its shard, but no other shard")
  mutating func othersContinue() {
    let first = record(1, time: 1)
    _ = key(follows: false)
    let waiting = record(2, time: 5, key: key(follows: true))
    push(1, [first, waiting, record(3, time: 6)], at: start)
    push(2, [record(1, time: 9)], at: start)
    #expect(deliver(at: start) == (["1.1", "2.1"], ["1 up to 1, 1", "2 up to 100, 1"]))
    #expect(sequencer.holdsMessages(of: ShardID(1)) && !sequencer.holdsMessages(of: ShardID(2)))
    #expect(deliver(at: start, in: .arrived) == (["1.2", "1.3"], ["1 up to 100, 2"]))
  }

  @Test("A publisher that waits for each acknowledgement is never delayed")
  mutating func unmarked() {
    for number in 1...5 {
      push(UInt16(number), [record(1, time: 5, key: key(follows: false))], at: start)
      #expect(deliver(at: start).visited == ["\(number).1"])
    }
  }

  @Test("A message does not wait for one that was delivered long before, or that 2,000 others have overtaken")
  mutating func delivered() {
    for number in 1...3000 { push(UInt16(number % 3), [record(1, time: 5, key: key(follows: number > 1))], at: start) }
    #expect(deliver(at: start).visited.count == 3000)
    let keys = (1...3000).map { _ in key(follows: true) }
    push(0, [record(1, time: 6, key: keys[2999])], at: start)
    #expect(deliver(at: start).visited.isEmpty)
    push(1, [record(1, time: 6, key: keys[5])], at: start)
    #expect(deliver(at: start, in: .arrived).visited.count == 2)
    push(1, [record(1, time: 7, key: keys[100])], at: start)
    #expect(deliver(at: start).visited == ["1.1"])
  }

  @Test("Several pushes of one shard keep their order, whatever their times are")
  mutating func samePushes() {
    push(0, [record(1, time: 9)], at: start)
    push(1, [record(1, time: 5)], at: start)
    push(0, [record(2, time: 1)], at: start)
    #expect(deliver(at: start).visited == ["1.1", "0.1", "0.2"])
  }
}
