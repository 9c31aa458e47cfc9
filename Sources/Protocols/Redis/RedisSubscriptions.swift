internal import Core
internal import Presence
internal import EdgeKit

/// The channels and patterns of one client. Each has the number of the change that added it, and receives messages once
/// that is confirmed.
struct RedisSubscriptions {
  struct Pattern {
    let glob: Glob
    /// Selects at least the topics whose channels match.
    let filter: Filter
    let change: Int

    var steps: Int { glob.cost + RedisLimits.stepsPerCopy }
    var heldBytes: Int { glob.heldBytes + filter.bytes.count }
  }

  /// For each channel's topic, the number of the change that added it.
  private(set) var channels = ByteKeyTable<Int>()
  private(set) var shardChannels = ByteKeyTable<Int>()
  private(set) var patterns: [Pattern] = []
  /// The worst-case number of steps to match one message against all patterns.
  private(set) var patternSteps = 0
  private(set) var patternBytes = 0
  /// The change that is not confirmed yet.
  var change: ChannelChange?
  var confirmedChanges = 0

  /// Whether reading waits for the timer.
  var isReadingDelayed = false
  var matching = MatchingSteps()

  var isEmpty: Bool { channels.isEmpty && shardChannels.isEmpty && patterns.isEmpty }

  /// The number in a confirmation. Redis counts shard channels separately.
  func count(with kind: SubscriptionKind) -> Int {
    kind == .shardChannel ? shardChannels.count : channels.count + patterns.count
  }

  /// `later` are the changes that start after the message.
  func receives(_ topic: UnsafeRawBufferPointer, except later: [Int]) -> Bool {
    (channels[topic] ?? shardChannels[topic]).map { isConfirmed($0, except: later) } ?? change?.leavingChannels[topic]
      ?? false
  }

  func isConfirmed(_ change: Int, except later: [Int]) -> Bool { change <= confirmedChanges && !later.contains(change) }

  var receivesPatterns: Bool { !patterns.isEmpty || change?.leavingPatterns.isEmpty == false }

  func contains(_ subscription: CountedSubscription) -> Bool {
    switch subscription {
    case .channel(let topic): topic.bytes.withUnsafeBytes { channels[$0] ?? shardChannels[$0] } != nil
    case .pattern(let glob, _): patterns.contains { $0.glob.text == glob.text }
    }
  }

  /// Several patterns can have the same filter, and a pattern without wildcards has that of a channel.
  func needs(_ filter: Filter) -> Bool {
    filter.bytes.withUnsafeBytes { channels[$0] != nil } || patterns.contains { $0.filter == filter }
  }

  func last(_ kind: SubscriptionKind) -> CountedSubscription? {
    func topic(_ table: ByteKeyTable<Int>) -> Topic? {
      table.isEmpty ? nil : table.withKey(at: table.count - 1) { Topic(trusting: Bytes(copying: $0)) }
    }
    switch kind {
    case .channel: return topic(channels).map { .channel($0) }
    case .shardChannel: return topic(shardChannels).map { .channel($0) }
    case .pattern: return patterns.last.map { .pattern($0.glob, within: $0.filter) }
    }
  }

  var last: CountedSubscription? { last(.channel) ?? last(.shardChannel) ?? last(.pattern) }

  mutating func insert(_ subscription: CountedSubscription) {
    let number = confirmedChanges + 1
    switch subscription {
    case .channel(let topic):
      topic.bytes.withUnsafeBytes {
        _ =
          ChannelName.isSharded($0.bytes)
          ? shardChannels.insert($0, default: number) : channels.insert($0, default: number)
      }
    case .pattern(let glob, let filter):
      let pattern = Pattern(glob: glob, filter: filter, change: number)
      patterns.append(pattern)
      patternSteps += pattern.steps
      patternBytes += pattern.heldBytes
    }
  }

  mutating func remove(_ subscription: CountedSubscription) {
    switch subscription {
    case .channel(let topic): topic.bytes.withUnsafeBytes { _ = channels.remove($0) ?? shardChannels.remove($0) }
    case .pattern(let glob, _):
      guard let index = patterns.lastIndex(where: { $0.glob.text == glob.text }) else { return }
      let pattern = patterns.remove(at: index)
      patternSteps -= pattern.steps
      patternBytes -= pattern.heldBytes
    }
  }
}

/// A batch of channels and patterns that are subscribed, or unsubscribed, together. It can span several commands.
final class ChannelChange {
  let isAdding: Bool
  /// The confirmations and errors. They are sent when the subscriptions have started, and the whole cluster counts the
  /// change.
  var replies = ByteBuffer()
  var names = 0
  /// The subscriptions and the filters that are added or removed.
  var subscriptions: [CountedSubscription] = []
  var filters: [Filter] = []
  /// Subscriptions that are being removed. They receive messages until the confirmation, because publishers' replies
  /// still count them.
  var leavingChannels = ByteKeyTable<Bool>()
  var leavingPatterns: [Glob] = []
  var request: SubscriptionRequest?
  var isCommitted = false
  /// How many answers are missing.
  var awaited = 0

  init(isAdding: Bool) { self.isAdding = isAdding }

  func hasRoom(for command: RedisCommand?, names more: Int) -> Bool {
    command?.change?.isAdding == isAdding && names + max(1, more) <= RedisLimits.namesPerStep
  }
}

extension Filter {
  /// A filter that covers every topic that the pattern can match, from the complete levels of its literal prefix. Nil
  /// if that filter would be too long.
  init?(covering glob: Glob) {
    let prefix = glob.literalPrefix
    let isLiteral = glob.isLiteral
    let length =
      isLiteral ? prefix.count : prefix.withUnsafeBytes { $0.lastIndex(of: UInt8(ascii: "/")) }.map { $0 + 1 } ?? 0
    let name = prefix.slice(0..<length)
    let levels =
      isLiteral || length > 0 ? ChannelName.withTopic(of: name.bytes) { Bytes(copying: $0) } : Bytes()
    do throws(TopicError) { try self.init(isLiteral ? levels : Bytes(joining: [levels, Bytes("#")])) } catch {
      return nil
    }
  }
}
