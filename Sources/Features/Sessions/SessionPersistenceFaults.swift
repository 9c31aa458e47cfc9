/// Faults that tests inject to prove that they are detected. Never set outside tests.
package struct SessionPersistenceFaults: OptionSet, Hashable, Sendable {
  package let rawValue: UInt8
  package init(rawValue: UInt8) { self.rawValue = rawValue }

  /// Clients receive replies before the state that these imply is saved.
  package static let answeredBeforeSaved = SessionPersistenceFaults(rawValue: 1)
  /// QoS 2 messages are published before their numbers are saved.
  package static let publishedBeforeSaved = SessionPersistenceFaults(rawValue: 1 << 1)
  /// Saves do not contain the QoS 2 messages that the client has not released.
  package static let numbersNotSaved = SessionPersistenceFaults(rawValue: 1 << 2)
}
