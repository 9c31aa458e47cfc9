internal import Core
internal import ShardAPI

extension [TopicTimeToLive] {
  /// Whether a topic whose newest record is from `time` has reached the end of its time to live.
  func isExpired(_ topic: UnsafeRawBufferPointer, lastUsed time: WallTime, at now: WallTime) -> Bool {
    first { $0.filter.matches(topic) }.map { now.milliseconds - time.milliseconds >= $0.milliseconds } ?? false
  }

  /// Shortens the time to live of a record that has no stamp yet. The first filter that matches decides.
  ///
  /// Current values are kept. So are records with a change: their feature gives them a life span, and they must be
  /// complete until then.
  func limitTimeToLive(ofRecordAt start: UnsafeMutableRawPointer) {
    let record = RecordView(trusting: start)
    guard record.flags.isDisjoint(with: [.retain, .clear, .noMessage]), !TopicChange.isIn(record),
      let rule = first(where: { $0.filter.matches(record.topic) })
    else { return }
    let own = record.timeToLiveMilliseconds
    guard own == 0 || own > rule.milliseconds else { return }
    start.storeBytes(of: rule.milliseconds.littleEndian, toByteOffset: RecordLayout.timeToLive, as: UInt32.self)
  }
}
