import Core

/// The topic aliases that a client has defined. They are valid until its connection ends ([MQTT-3.3.2-7]).
struct MQTTIncomingAliases {
  private var topics: [Bytes] = []
  /// The memory that the aliases take.
  private(set) var bytes = 0

  var isEmpty: Bool { topics.isEmpty }

  /// Returns the topic, or nil if the alias is not defined.
  func topic(_ alias: UInt16) -> Bytes? {
    let index = Int(alias) - 1
    guard index < topics.count, !topics[index].isEmpty else { return nil }
    return topics[index]
  }

  /// Defines an alias and returns the stored copy of the topic. The copy does not keep the message in memory.
  mutating func define(_ alias: UInt16, _ topic: RawSpan) -> Bytes {
    let index = Int(alias) - 1
    while topics.count <= index {
      topics.append(Bytes())
      bytes += MemoryLayout<Bytes>.stride
    }
    bytes += topic.byteCount - topics[index].count
    // Clients often define the same alias repeatedly.
    let isSame = topics[index].withBytes { topic.isEqual(to: $0) }
    if !isSame { topics[index] = Bytes(copying: topic) }
    return topics[index]
  }
}
