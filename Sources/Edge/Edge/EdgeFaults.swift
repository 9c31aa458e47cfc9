/// Faults that tests inject to prove that they are detected. Never set outside tests.
package struct EdgeFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt16
  package init(rawValue: UInt16) { self.rawValue = rawValue }

  /// The cursor of an event is one offset too high.
  package static let cursorTooFar = EdgeFaults(rawValue: 1 << 2)
  package static let gapsNotReported = EdgeFaults(rawValue: 1 << 3)
  /// A resumed MQTT session receives QoS 2 messages again that its client has already accepted.
  package static let receivedSentAgain = EdgeFaults(rawValue: 1 << 4)
  /// A will is published with a new key, so that a repeated one is not recognised.
  package static let willKeysRenewed = EdgeFaults(rawValue: 1 << 5)
  /// A new subscriber receives the current values that an earlier one received.
  package static let currentValuesTooOld = EdgeFaults(rawValue: 1 << 6)
  /// All long-polls receive the response of the first one.
  package static let longPollsConfused = EdgeFaults(rawValue: 1 << 7)
  /// If a socket accepts only part of the bytes, the connection sends all of them again.
  package static let partRepeated = EdgeFaults(rawValue: 1 << 8)
}
