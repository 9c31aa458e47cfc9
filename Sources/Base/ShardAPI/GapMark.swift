public import Core

/// A silent record that gives a gap to every reader of some topics who passes it. Its payload is a filter.
///
/// A message could not do that: a topic can refuse it, and nobody knows all topics that readers wait for. The mark has a
/// system topic, so no client can write one. It goes to each shard of its filter, and not to the shard of that topic.
/// Release 0.3.0 stores it, and ignores it.
public enum GapMark {
  public static let topic = Bytes("$tidings/gap")

  /// Nil unless the record is a mark.
  public static func filter(in record: RecordView) -> Filter? {
    guard record.isSilent, topic.withUnsafeBytes({ record.topic.elementsEqual($0) }) else { return nil }
    return try? Filter(Bytes(copying: record.payload))
  }
}
