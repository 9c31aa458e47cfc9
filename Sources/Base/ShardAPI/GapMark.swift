public import Core

/// A hidden record that makes readers get a gap notice when they reach it. Its payload is a filter that selects the
/// affected topics.
///
/// An ordinary message could not do this: a topic can refuse messages, and nobody knows all the topics that readers are
/// waiting for. The mark has a system topic, so clients cannot write one. It goes to every shard that its filter
/// covers, and not to the shard of that system topic.
public enum GapMark {
  public static let topic = Bytes("$tidings/gap")

  /// Returns the filter of a gap mark, or nil for any other record.
  public static func filter(in record: RecordView) -> Filter? {
    guard record.isSilent, topic.withUnsafeBytes({ record.topic.elementsEqual($0) }) else { return nil }
    return try? Filter(Bytes(copying: record.payload))
  }
}
