public import Core
internal import FeatureKit
internal import ShardAPI
internal import SharedSubscriptions

/// How far a consumer or a group is behind: the number of messages that wait for it, and the age of the oldest.
public struct Lag: Coded, Equatable {
  public static let blanks = [Lag(measured: .blank)]

  public internal(set) var messages: UInt64 = 0
  /// The age of the oldest waiting message.
  public internal(set) var seconds: UInt64 = 0
  public internal(set) var isExact = true
  public internal(set) var measured: WallTime

  /// Combines the lags of different shards.
  func adding(_ other: Lag) -> Lag {
    Lag(
      messages: messages &+ other.messages, seconds: max(seconds, other.seconds), isExact: isExact && other.isExact,
      measured: min(measured, other.measured))
  }

  public func coded(by c: Coder) -> Self {
    Self(
      messages: c.number(messages), seconds: c.number(seconds), isExact: c.flag(isExact), measured: c.value(measured))
  }
}

/// Measures a lag in one shard with at most two page reads. A lag larger than that is extrapolated.
struct LagMeasurement {
  /// With more topics that have waiting messages, only the log is used.
  private static let mostTopics = 1024
  /// A restore skips more offsets than this. An estimate across them would count billions of messages.
  private static let shortestLeap = 1 << 32

  private let filters: [Filter]
  private let group: GroupProgress?
  private let shard: InspectionFeature.Shard
  /// The newest offsets of the topics that have messages after the cursor, if they are known.
  private let heads: [Offset]?
  private let then: (Result<Lag, ShardError>) -> Void

  /// Measures the lag after `cursor`. Messages that `group` has acknowledged beyond its cursor are not counted.
  static func run(
    _ filters: [Filter], after cursor: Offset, group: GroupProgress? = nil, _ shard: InspectionFeature.Shard,
    then: @escaping (Result<Lag, ShardError>) -> Void
  ) {
    let start = max(cursor, shard.log.trimmed)
    let none = Lag(measured: shard.time)
    guard start < shard.log.committed else { return then(.success(none)) }
    let isCheap = filters.count(where: \.hasWildcard) * shard.contents.topicCount <= InspectionLimits.examinedTopics
    let heads = isCheap ? shard.contents.newestOffsets(matching: filters, after: start, atMost: mostTopics) : nil
    guard heads?.isEmpty != true else { return then(.success(none)) }
    let measurement = LagMeasurement(filters: filters, group: group, shard: shard, heads: heads, then: then)
    measurement.count(after: start, upTo: heads?.max() ?? shard.log.committed, adding: none)
  }

  private func count(after start: Offset, upTo end: Offset, adding earlier: Lag) {
    shard.read(filters, after: start, maximumBytes: InspectionLimits.countedBytes) { result in
      switch result {
      case .failure(let error): then(.failure(error))
      case .success(let page):
        var found = lag(in: page)
        guard page.upTo < end else { return then(.success(earlier.adding(found))) }
        found.isExact = false
        if page.newestLoss > page.upTo.advanced(by: Self.shortestLeap) {
          guard earlier.isExact, page.newestLoss < end else { return then(.success(earlier.adding(found))) }
          return count(after: page.newestLoss, upTo: end, adding: found)
        }
        if earlier.isExact, let next = betterStart(after: page.upTo, found), next < end {
          return count(after: next, upTo: end, adding: found)
        }
        let share = Double(page.upTo.value - start.value) / Double(end.value - start.value)
        if share > 0 { found.messages = UInt64(min(Double(found.messages) / share, Double(end.value - start.value))) }
        then(.success(earlier.adding(found)))
      }
    }
  }

  /// Where to read a second page if the first is not representative, because the group has acknowledged messages beyond
  /// it or because it had no matching message.
  private func betterStart(after examined: Offset, _ found: Lag) -> Offset? {
    if let done = group?.doneRanges.last?.last, done > examined { return done }
    guard found.messages == 0 else { return nil }
    return heads?.filter { $0 > examined }.min().map { Offset($0.value - 1) }
  }

  private func lag(in page: LogPage) -> Lag {
    var lag = Lag(measured: shard.time)
    for piece in page.pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) where group?.isDone(record.offset) != true {
          if lag.messages == 0 {
            lag.seconds = UInt64(clamping: (lag.measured.milliseconds &- record.time.milliseconds) / 1000)
          }
          lag.messages += 1
        }
      }
    }
    return lag
  }
}
