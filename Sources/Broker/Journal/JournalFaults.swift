/// Deliberate mistakes for tests, which must detect them. Never set them elsewhere.
package struct JournalFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt8
  package init(rawValue: UInt8) { self.rawValue = rawValue }

  /// A write that was cut off by a crash is treated as damage.
  package static let tornTailIsDamage = JournalFaults(rawValue: 1)
  /// Damage at the end of the log is truncated like an incomplete write.
  package static let damageIsTornTail = JournalFaults(rawValue: 1 << 1)
  /// Bytes that a killed process did not sync are treated as durable without another sync.
  package static let openedUnsynced = JournalFaults(rawValue: 1 << 2)
  /// The file `in.doubt` is deleted when it is read, not when the log is reset.
  package static let doubtForgotten = JournalFaults(rawValue: 1 << 3)
  /// A file of a newer release is taken for a damaged one.
  package static let newerIsDamage = JournalFaults(rawValue: 1 << 4)
}
