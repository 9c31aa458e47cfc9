/// Deliberate mistakes, so that tests can prove that they are detected. Never set outside tests.
package struct GroupLogFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt8
  package init(rawValue: UInt8) { self.rawValue = rawValue }

  /// A damaged last round is treated as incomplete.
  package static let damageIsIncomplete = GroupLogFaults(rawValue: 1)
  /// The log is emptied before the files are durable.
  package static let resetBeforeSync = GroupLogFaults(rawValue: 1 << 1)
  /// The replay omits the last round.
  package static let lastRoundSkipped = GroupLogFaults(rawValue: 1 << 2)
  /// A missing log is treated as one that never existed.
  package static let missingLogIgnored = GroupLogFaults(rawValue: 1 << 3)
}
