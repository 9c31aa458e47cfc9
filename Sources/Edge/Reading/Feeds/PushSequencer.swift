public import Core
public import ShardAPI

/// Puts the messages that shards push into the order in which they were published.
///
/// ```
///  publisher ── 1 ─▶ shard 3 ─── committed later ────▶ ┐
///            ── 2 ─▶ shard 7 ─── committed first ────▶ ┴─▶ PushSequencer ─▶ 1, 2
/// ```
///
/// A publisher can send a message before its previous one, which belongs to another shard, is committed. Such a message
/// carries a mark. It waits until the previous one arrives, for at most `patience`: this edge may have no subscribers
/// for the previous message. Messages without a mark, and messages of other shards, do not wait.
public struct PushSequencer {
  public static let shortestWait = TimeSpan.milliseconds(2)
  public static let longestWait = TimeSpan.milliseconds(20)

  private struct Held {
    /// Everything that the shard has pushed and that was not delivered.
    var push: FeedPush
    var since: Instant
  }

  private var held: [Held] = []
  private var delivered = DeliveredNumbers()
  /// The average time from the acceptance of a message by its shard until its arrival here.
  private var commitTime = TimeSpan.zero

  public init() {}

  public var isEmpty: Bool { held.isEmpty }
  public func holdsMessages(of shard: ShardID) -> Bool { held.contains { $0.push.shard == shard } }

  /// When the first message stops waiting, or nil if none waits.
  public var deadline: Instant? { held.map { $0.since + patience }.min() }

  /// How long a message waits for the previous one. Shards that commit at the same time differ by at most the duration
  /// of a commit.
  public var patience: TimeSpan {
    min(max(TimeSpan(nanoseconds: 2 * commitTime.nanoseconds), PushSequencer.shortestWait), PushSequencer.longestWait)
  }

  public mutating func add(_ push: FeedPush, at now: Instant, wallTime: WallTime) {
    if let first = push.pieces.first(where: { !$0.isEmpty }) {
      let accepted = first.withUnsafeBytes { RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).time }
      let duration = min(
        max(0, wallTime.milliseconds - accepted.milliseconds), Int64(PushSequencer.longestWait.milliseconds))
      commitTime.nanoseconds += (duration * 1_000_000 - commitTime.nanoseconds) / 8
    }
    if let index = held.firstIndex(where: { $0.push.shard == push.shard }) {
      held[index].push.pieces += push.pieces
      held[index].push.upTo = push.upTo
    } else {
      held.append(Held(push: push, since: now))
    }
  }

  public enum Order: Sendable {
    /// One shard after the other: no subscriber receives messages of several shards.
    case byShard
    /// In the order of publishing, without waiting for messages that may still arrive.
    case arrived
    /// In the order of publishing. Some messages wait for earlier ones.
    case complete
  }

  /// Calls `body` for each message that is due. Returns what was delivered of each shard.
  public mutating func deliver(at now: Instant, in order: Order, _ body: (ShardID, RecordView) -> Void) -> [FeedPush] {
    let waits = order == .complete
    if order == .byShard || (held.count == 1 && !(waits && held[0].push.containsFollower)) {
      for each in held {
        each.push.forEachRecord { record in
          if order != .byShard { delivered.insert(PublishOrder(record)) }
          body(each.push.shard, record)
        }
      }
      return removeAll()
    }
    var merge = ShardMerge()
    for each in held { merge.add(each.push.pieces, of: each.push.shard) }
    let patience = patience
    let end = merge.forEach { shard, order in
      guard waits, order.followsOtherShard, !delivered.contains(order.edge, order.number &- 1) else { return false }
      return held.contains { $0.push.shard == shard && now - $0.since < patience }
    } _: { shard, record in
      delivered.insert(PublishOrder(record))
      body(shard, record)
      return true
    }
    guard end != .complete else { return removeAll() }
    var parts: [FeedPush] = []
    held = held.compactMap { each in
      let shard = each.push.shard
      let visited = merge.visited(of: shard)
      let rest = merge.unvisited(of: shard)
      guard let next = rest.first?.withUnsafeBytes({ RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).offset })
      else {
        parts.append(each.push)
        return nil
      }
      if !visited.isEmpty { parts.append(FeedPush(shard: shard, pieces: visited, upTo: Offset(next.value - 1))) }
      return Held(push: FeedPush(shard: each.push.shard, pieces: rest, upTo: each.push.upTo), since: each.since)
    }
    return parts
  }

  private mutating func removeAll() -> [FeedPush] {
    defer { held.clear() }
    return held.map(\.push)
  }
}

/// The numbers of the messages that were delivered last, by the edge that received them from their publishers.
private struct DeliveredNumbers {
  /// Edges that restart get a new identity. The old ones are removed all together when there are more than this.
  static let maximumEdges = 256

  /// A ring with one bit for each of the last numbers. Older numbers count as delivered.
  private struct Window {
    static let words: UInt64 = 32
    private var bits = [UInt64](repeating: 0, count: Int(words))
    /// The newest number divided by 64.
    private var newestWord: UInt64

    init(_ number: UInt64) {
      newestWord = number / 64
      insert(number)
    }

    func contains(_ number: UInt64) -> Bool {
      let word = number / 64
      guard word <= newestWord else { return false }
      return newestWord - word >= Window.words || bits[Int(word % Window.words)] >> (number % 64) & 1 == 1
    }

    mutating func insert(_ number: UInt64) {
      let word = number / 64
      guard word <= newestWord || word - newestWord < Window.words else {
        self = Window(number)
        return
      }
      while newestWord < word {
        newestWord += 1
        bits[Int(newestWord % Window.words)] = 0
      }
      if newestWord - word < Window.words { bits[Int(word % Window.words)] |= 1 << (number % 64) }
    }
  }

  private var edges: [UInt64: Window] = [:]

  func contains(_ edge: UInt64, _ number: UInt64) -> Bool { edges[edge]?.contains(number) ?? false }

  mutating func insert(_ order: PublishOrder) {
    guard order.edge != 0 else { return }
    if edges[order.edge]?.insert(order.number) != nil { return }
    if edges.count >= DeliveredNumbers.maximumEdges { edges.removeAll() }
    edges[order.edge] = Window(order.number)
  }
}

extension FeedPush {
  fileprivate var containsFollower: Bool {
    pieces.contains { piece in
      piece.withUnsafeBytes { bytes in RecordSequence(trusting: bytes).contains { PublishOrder($0).followsOtherShard } }
    }
  }

  public func forEachRecord(_ body: (RecordView) -> Void) {
    for piece in pieces {
      piece.withUnsafeBytes { bytes in for record in RecordSequence(trusting: bytes) { body(record) } }
    }
  }
}
