public import Core
internal import FeatureKit
internal import ShardAPI
internal import ConsumerGroups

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

/// Measures a lag in one shard from at most two pages. A lag larger than that is extrapolated.
struct LagMeasurement {
  /// With more topics that have waiting messages, only the log is used.
  private static let mostTopics = 1024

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
        if earlier.isExact, let next = betterStart(after: page.upTo, found), next < end {
          return count(after: next, upTo: end, adding: found)
        }
        let examined = max(1, usedOffsets(in: page, after: start))
        estimateUsedOffsets(after: page.upTo, upTo: end, adding: examined) { [found] used in
          var lag = found
          lag.messages = UInt64(Double(used) * Double(found.messages) / Double(examined))
          then(.success(earlier.adding(lag)))
        }
      }
    }
  }

  /// How many offsets the page covers, without those that a restore has skipped.
  private func usedOffsets(in page: LogPage, after start: Offset) -> UInt64 {
    let offsets = page.pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) } }
    return zip([start] + offsets, offsets + [page.upTo]).reduce(0) { $0 + shard.distance(from: $1.0, to: $1.1).entries }
  }

  /// Estimates how many offsets are in use. Without a restore in the range, that needs no read.
  ///
  /// The shard does not note where a restore began to skip offsets. So this reads single messages, each half as far
  /// again, until a read leaps. That takes about 20 reads for 1 GB, and is wrong by at most a quarter.
  private func estimateUsedOffsets(
    after start: Offset, upTo end: Offset, adding used: UInt64, found: @escaping (UInt64) -> Void
  ) {
    let rest = end.value - min(start, end).value
    let step = used / 2 + 1
    guard shard.distance(from: start, to: end).crossesRestore, rest > step else { return found(used + rest) }
    let probe = Offset(start.value + step)
    shard.read(filters, after: probe, maximumBytes: 1) { result in
      switch result {
      case .failure(let error): then(.failure(error))
      case .success(let page):
        let next = max(probe, page.pieces.offsetBeforeFirstRecord ?? page.upTo)
        let passed = shard.distance(from: start, to: next).crossesRestore ? step / 2 : next.value - start.value
        estimateUsedOffsets(after: next, upTo: end, adding: used + passed, found: found)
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
