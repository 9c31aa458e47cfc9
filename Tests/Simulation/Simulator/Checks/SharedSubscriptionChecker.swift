internal import Core
internal import MQTT

/// Checks a shared subscription. After the first SUBACK, each message must reach at least one member. With QoS 2, it
/// must reach only one.
struct SharedSubscriptionChecker {
  private struct Message {
    var isDelivered = false
    /// The client that received it with QoS 2.
    var exactlyOnceClient: Int?
  }

  private var messages: [Message] = []
  /// The number of messages in each topic when the first member joined. Nil before.
  private var firstIndices: [Int]?

  mutating func recordCommit(_ message: UInt32) {
    while messages.count <= Int(message) { messages.append(Message()) }
  }

  mutating func start(_ topics: TopicMessages) {
    if firstIndices == nil { firstIndices = topics.lists.map(\.count) }
  }

  mutating func checkDelivery(_ number: UInt32, _ qos: MQTTQoS, to client: Int, mayRepeat: Bool) throws(CheckError) {
    let message = messages[Int(number)]
    messages[Int(number)].isDelivered = true
    guard qos == .exactlyOnce else { return }
    messages[Int(number)].exactlyOnceClient = client
    guard let first = message.exactlyOnceClient, !mayRepeat else { return }
    throw CheckError(
      "QoS 2 message \(number) reached two members of a shared subscription: MQTT clients \(first) and \(client)")
  }

  /// A message that no member has received yet.
  func missing(_ topics: TopicMessages) -> UInt32? {
    guard let floors = self.firstIndices else { return nil }
    for (topic, floor) in floors.enumerated() {
      for entry in topics.lists[topic][floor...] where !messages[Int(entry.message)].isDelivered {
        return entry.message
      }
    }
    return nil
  }
}
