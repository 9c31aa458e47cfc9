public import Core
internal import ShardAPI

extension DatabaseSnapshot {
  public func contains(_ record: RecordView) -> Bool {
    guard MessageProperties.areIn(record), let text = MessageProperties(record)[Stamp.property] else { return false }
    return Stamp(text).map(contains) ?? false
  }
}

extension EventFormat {
  /// The same format, without the messages that the subscriber has loaded from its database.
  public func skipping(_ seen: DatabaseSnapshot?) -> EventFormat {
    guard let seen else { return self }
    return selecting(MessageSelection(key: Bytes(seen.text), weight: seen.weight) { !seen.contains($0) })
  }
}
