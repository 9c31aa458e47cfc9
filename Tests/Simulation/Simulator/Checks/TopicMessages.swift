internal import Core
internal import MQTT

/// The messages of each topic in the order of their commits. MQTT deliveries are checked against them.
struct TopicMessages {
  struct Entry {
    var message: UInt32
    /// The QoS of the publisher. The highest one if the publisher is not an MQTT client.
    var qos: MQTTQoS
  }

  private(set) var lists: [[Entry]]
  /// The first index of each message in the list of its topic, or -1. Indexed by message number.
  private var firstIndices: [Int32] = []
  /// Messages that may be in the log twice.
  private var possibleDuplicates: Set<UInt32> = []

  init(topics: Int) { lists = [[Entry]](repeating: [], count: topics) }

  mutating func append(_ record: RecordView, _ message: SimulatedMessage) {
    let properties = record.properties
    let qos = properties.count >= 2 ? MQTTQoS(rawValue: properties[1]) ?? .exactlyOnce : .exactlyOnce
    while firstIndices.count <= Int(message.number) { firstIndices.append(-1) }
    if firstIndices[Int(message.number)] < 0 {
      firstIndices[Int(message.number)] = Int32(lists[Int(message.topic)].count)
    }
    lists[Int(message.topic)].append(Entry(message: message.number, qos: qos))
  }

  func index(of message: UInt32) -> Int? {
    Int(message) < firstIndices.count && firstIndices[Int(message)] >= 0 ? Int(firstIndices[Int(message)]) : nil
  }

  /// The first message at or after `start` that a subscriber with the QoS `granted` receives with the QoS `qos`.
  func next(_ qos: MQTTQoS, for granted: MQTTQoS, in topic: Int, from start: Int) -> Int? {
    let list = lists[topic]
    var index = start
    while index < list.count {
      if min(list[index].qos, granted) == qos { return index }
      index += 1
    }
    return nil
  }

  mutating func allowDuplicate(_ message: UInt32) { possibleDuplicates.insert(message) }
  func mayRepeat(_ message: UInt32) -> Bool { possibleDuplicates.contains(message) }
}

/// Checks which messages of one topic an MQTT client receives.
struct TopicDeliveryChecker {
  let topic: Int
  var granted: MQTTQoS
  /// The client must receive all messages from this index on. Nil without a subscription.
  private(set) var firstRequired: Int?
  /// The next index to receive with QoS 1, and with QoS 2.
  private var next = [0, 0]

  init(topic: Int, granted: MQTTQoS) {
    self.topic = topic
    self.granted = granted
  }

  /// The client has received a SUBACK.
  mutating func start(_ lists: TopicMessages) {
    firstRequired = lists.lists[topic].count
    next = [firstRequired!, firstRequired!]
  }

  mutating func end() { firstRequired = nil }
  var isActive: Bool { firstRequired != nil }

  mutating func checkDelivery(_ message: UInt32, _ qos: MQTTQoS, _ lists: TopicMessages, by client: Int)
    throws(CheckError)
  {
    guard let index = lists.index(of: message), lists.lists[topic].indices.contains(index),
      lists.lists[topic][index].message == message
    else {
      throw CheckError(
        "MQTT client \(client) received message \(message) of topic \(topic), but it is not committed there")
    }
    // Before the SUBACK, the client may receive messages or not. This is not checked.
    guard let floor = self.firstRequired, qos != .atMostOnce else { return }
    let kind = qos == .exactlyOnce ? 1 : 0
    let due = lists.next(qos, for: granted, in: topic, from: next[kind])
    if let due, lists.lists[topic][due].message == message {
      next[kind] = due + 1
      return
    }
    if index < floor { return }
    if index < next[kind] || (kind == 0 && lists.mayRepeat(message)) {
      guard kind == 1 else { return }
      throw CheckError("MQTT client \(client) received QoS 2 message \(message) of topic \(topic) twice")
    }
    let missing = due.map { "message \(lists.lists[topic][$0].message)" } ?? "no message"
    throw CheckError(
      "MQTT client \(client) received message \(message) of topic \(topic) with QoS \(qos.rawValue) instead of \(missing)"
    )
  }

  /// A message that the client must still receive.
  func missing(_ lists: TopicMessages) -> UInt32? {
    guard firstRequired != nil else { return nil }
    for qos in [MQTTQoS.atLeastOnce, .exactlyOnce] {
      if let index = lists.next(qos, for: granted, in: topic, from: next[Int(qos.rawValue) - 1]) {
        return lists.lists[topic][index].message
      }
    }
    return nil
  }
}
