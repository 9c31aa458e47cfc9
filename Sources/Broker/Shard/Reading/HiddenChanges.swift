internal import Core

/// Remembers where current values have changed in a way that a reader of the log cannot see.
///
/// Say a client holds the value of `lots/7`, and is offline while that topic is deleted. The log then has no message that
/// tells it, and must not even keep the name. So this table keeps the offset of the change under hashes of the name. A
/// reader whose cursor is before that offset is told to load its values again.
///
/// The table is in no snapshot, and no command depends on it. A replica that has started from a snapshot assumes that
/// everything before it has changed, which costs a client one needless reload.
struct HiddenChanges {
  private var topics = ForgottenTopics()
  private var newest: Offset

  init(knownAfter offset: Offset = .zero) {
    topics.unknownUpTo = offset
    newest = offset
  }

  mutating func add(_ topic: UnsafeRawBufferPointer, at offset: Offset) {
    topics.add(topic, endingAt: offset)
    newest = offset
  }

  /// When in doubt, the answer is yes.
  func hasAny(matching filters: [Filter], after cursor: Offset) -> Bool {
    newest > cursor && filters.contains { topics.lastMessage(matching: $0) > cursor }
  }
}

extension HiddenChanges: StateTable {
  var memory: Int { topics.memory }
}
