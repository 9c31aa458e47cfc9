/// Faults that tests inject to prove that they are detected. Never set outside tests.
package struct ReplicaFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt16
  package init(rawValue: UInt16) { self.rawValue = rawValue }

  /// Publishers are answered when their message is appended, not when it is committed.
  package static let acknowledgedEarly = ReplicaFaults(rawValue: 1)
  /// A subscriber that resumes receives its last message again.
  package static let resumedOneTooLow = ReplicaFaults(rawValue: 1 << 1)
  /// A subscriber that resumes misses the first message.
  package static let resumedOneTooHigh = ReplicaFaults(rawValue: 1 << 2)
  /// A feed reports that it is live one entry before it is.
  package static let feedLiveTooLow = ReplicaFaults(rawValue: 1 << 3)
  /// A new leader does not know the idempotency keys that were used before.
  package static let keysForgotten = ReplicaFaults(rawValue: 1 << 4)
  /// A consumer's cursor moves to the acknowledged position even if that is lower.
  package static let cursorFoldedWrongly = ReplicaFaults(rawValue: 1 << 5)
  /// A save of a session is confirmed when it arrives.
  package static let savedEarly = ReplicaFaults(rawValue: 1 << 6)
  /// Earlier owners of a session can still change it.
  package static let epochIgnored = ReplicaFaults(rawValue: 1 << 7)
  /// A will is removed when it is sent to an edge, not when it is published.
  package static let willForgotten = ReplicaFaults(rawValue: 1 << 8)
  /// A shard whose newest entry has a time in the future waits until the node's clock has reached it.
  package static let timeStandsStill = ReplicaFaults(rawValue: 1 << 9)
  /// All claims of resumed sessions are granted.
  package static let claimsGranted = ReplicaFaults(rawValue: 1 << 10)
  /// An acknowledgement of a group's messages is confirmed when it arrives, and never written to the log.
  package static let groupAnsweredEarly = ReplicaFaults(rawValue: 1 << 11)
  /// The messages of a lost edge are not assigned again.
  package static let lostEdgeMessagesAcknowledged = ReplicaFaults(rawValue: 1 << 12)
  /// The members that a lost edge has reported stay present.
  package static let deadEdgePresent = ReplicaFaults(rawValue: 1 << 13)
  /// A new leader does not know which requests the producers of durable streams have sent.
  package static let producersForgotten = ReplicaFaults(rawValue: 1 << 14)
  /// With the deleted messages, those of one other topic are erased.
  package static let erasedTooMuch = ReplicaFaults(rawValue: 1 << 15)
}
