import Core

/// The topic aliases for messages to a client. When all are in use, the least recently used one is replaced.
struct MQTTOutgoingAliases {
  /// The maximum number of aliases, even if the client allows more. Every message searches all of them.
  static let maximumCount = 64

  private struct Slot {
    var topic: [UInt8]
    var lastUse: UInt64
  }

  // Stored separately from the topics, so that a search reads only a few cache lines.
  private var hashes: [UInt64] = []
  private var slots: [Slot] = []
  private let limit: Int
  private var uses: UInt64 = 0

  init(limit: Int) { self.limit = min(limit, MQTTOutgoingAliases.maximumCount) }

  var isEmpty: Bool { slots.isEmpty }

  struct Choice {
    /// The alias, at least 1.
    let alias: UInt16
    /// Whether the client already knows the alias.
    let isKnown: Bool
    fileprivate let hash: UInt64
  }

  /// Selects an alias for `topic`, existing or new. Does not change anything.
  func selectAlias(_ topic: RawSpan) -> Choice {
    let hash = KeyedHash.of(topic)
    for index in 0..<hashes.count where hashes[index] == hash {
      let isSame = topic.isEqual(to: slots[index].topic)
      if isSame { return Choice(alias: UInt16(index + 1), isKnown: true, hash: hash) }
    }
    guard slots.count == limit else { return Choice(alias: UInt16(slots.count + 1), isKnown: false, hash: hash) }
    var oldest = 0
    for index in 1..<slots.count where slots[index].lastUse < slots[oldest].lastUse { oldest = index }
    return Choice(alias: UInt16(oldest + 1), isKnown: false, hash: hash)
  }

  /// Registers that a message with the alias was sent.
  mutating func recordUse(_ choice: Choice, _ topic: RawSpan) {
    uses += 1
    let index = Int(choice.alias) - 1
    if index == slots.count {
      hashes.append(choice.hash)
      slots.append(Slot(topic: topic.array, lastUse: uses))
      return
    }
    slots[index].lastUse = uses
    guard !choice.isKnown else { return }
    hashes[index] = choice.hash
    slots[index].topic.removeAll(keepingCapacity: true)
    slots[index].topic.append(bytes: topic)
  }
}
