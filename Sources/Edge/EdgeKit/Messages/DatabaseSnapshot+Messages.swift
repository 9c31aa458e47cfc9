public import Core
internal import ShardAPI

extension DatabaseSnapshot {
  public func contains(_ record: RecordView) -> Bool { Self.stamp(of: record).map(contains) ?? false }
  public func isPassed(by record: RecordView) -> Bool { Self.stamp(of: record).map(isPassed) ?? false }

  private static func stamp(of record: RecordView) -> Stamp? {
    guard MessageProperties.areIn(record), let text = MessageProperties(record)[Stamp.property] else { return nil }
    return Stamp(text)
  }
}

extension EventFormat {
  /// The same format, without the messages that the subscriber has loaded from its database.
  public func skipping(_ seen: DatabaseSnapshot?) -> EventFormat {
    guard let seen else { return self }
    return selecting(
      MessageSelection(
        key: Bytes(seen.text), weight: seen.weight, endsAt: { seen.isPassed(by: $0) }, accepts: { !seen.contains($0) }))
  }
}
