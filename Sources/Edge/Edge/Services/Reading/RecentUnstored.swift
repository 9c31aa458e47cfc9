internal import Core
internal import Reading

/// All unstored messages of an event loop since a burst became too large for one turn.
///
/// A burst costs the product of its messages and their subscribers. Subscribers of stored messages read the rest of a
/// burst from the log, each in the turns of its user. For unstored messages, this buffer replaces the log: a message is
/// kept once, and a subscriber is only a cursor.
final class RecentUnstored {
  /// Their numbers are consecutive.
  private var messages = Queue<MessageQueue.Message>()
  private var firstNumber: UInt64
  /// The numbers of the messages of each shard. For lookups only.
  private var numbers: [ShardID: Queue<UInt64>] = [:]
  private(set) var byteCount = 0
  /// The clients that have got a cursor, and its start.
  var readers: [(connection: SlotKey, start: UInt64)] = []
  /// Whether clients that cannot read should copy their messages, before these are trimmed.
  var isFilling = false

  init(from number: UInt64) { firstNumber = number }

  private var endNumber: UInt64 { firstNumber + UInt64(messages.count) }

  func append(_ message: MessageQueue.Message) {
    messages.append(message)
    numbers[message.shard, default: Queue()].append(message.number)
    byteCount += message.memory
  }

  /// Moves the messages to the shards that have their topics now.
  func use(_ map: ShardMap) {
    numbers = [:]
    for index in 0..<messages.count {
      let message = messages[index].placed(by: map)
      messages[index] = message
      numbers[message.shard, default: Queue()].append(message.number)
    }
  }

  func trim(before number: UInt64) { while firstNumber < number, !messages.isEmpty { removeFirst() } }
  func trim(toBytes limit: Int) { while byteCount > limit, messages.count > 1 { removeFirst() } }

  private func removeFirst() {
    let message = messages.removeFirst()
    numbers[message.shard]?.removeFirst()
    byteCount -= message.memory
    firstNumber += 1
  }

  private subscript(number: UInt64) -> MessageQueue.Message? {
    number < endNumber ? messages[Int(number - firstNumber)] : nil
  }

  private func first(of shard: ShardID, from number: UInt64) -> MessageQueue.Message? {
    guard let numbers = numbers[shard] else { return nil }
    var range = 0..<numbers.count
    while !range.isEmpty {
      let middle = range.lowerBound + range.count / 2
      range = numbers[middle] < number ? middle + 1..<range.upperBound : range.lowerBound..<middle
    }
    return range.lowerBound < numbers.count ? self[numbers[range.lowerBound]] : nil
  }

  /// The messages that one client has not looked at. Its reader can be further in one shard than in another.
  final class Cursor {
    let recent: RecentUnstored
    let start: UInt64
    /// It has passed all messages before this one.
    private(set) var next: UInt64
    /// The same for single shards. For lookups only.
    private var nextOfShard: [ShardID: UInt64] = [:]

    init(in recent: RecentUnstored, from number: UInt64) {
      self.recent = recent
      start = number
      next = number
    }

    var first: MessageQueue.Message? {
      while let message = recent[next] {
        if next >= nextOfShard[message.shard, default: 0] { return message }
        next += 1
      }
      return nil
    }

    func first(of shard: ShardID) -> MessageQueue.Message? {
      recent.first(of: shard, from: max(next, nextOfShard[shard, default: 0]))
    }

    /// The message must be the first of its shard.
    func pass(_ message: MessageQueue.Message) {
      if message.number == next { next += 1 } else { nextOfShard[message.shard] = message.number + 1 }
    }

    func split(_ parent: ShardID, _ child: ShardID) { nextOfShard[child] = nextOfShard[parent] }

    /// Call this after `trim(toBytes:)`. Returns whether it may have lost messages.
    func skipTrimmed() -> Bool {
      defer { next = max(next, recent.firstNumber) }
      return next < recent.firstNumber
    }
  }
}
