internal import Broker
internal import Core
internal import EdgeKit
internal import WAL
internal import Journal
internal import Links
internal import Raft
internal import Reading
internal import Replica
internal import Routing

/// The limits that are 1 in a run, or 1 ms for a duration. A limit selects a path, and at its usual size, a small cluster takes only one of them.
///
/// `LimitScenarios` takes the limits from the program, and fails for one that is neither here nor has a reason there.
enum LeastLimits {
  case none, all
  /// Each limit is drawn by its name, so a new one does not change what a seed has drawn for the others.
  case drawn(seed: UInt64, except: [String])

  typealias Table<Settings> = KeyValuePairs<String, WritableKeyPath<Settings, Int>>

  private static let oneIn = 8

  static var edge: Table<EdgeSettings> {
    [
      "fanout.readerBuffer": \.fanout.readerBuffer,
      "fanout.newestBytes": \.fanout.newestBytes,
      "fanout.recentCacheBytes": \.fanout.recentCacheBytes,
      "fanout.writesPerTurn": \.fanout.writesPerTurn,
      "fanout.waitingBytes": \.fanout.waitingBytes,
      "fanout.burstPerSubscriber": \.fanout.burstPerSubscriber,
      "fanout.recentUnstoredBytes": \.fanout.recentUnstoredBytes,
      "fanout.fewAudiences": \.fanout.fewAudiences,
      "fanout.fewWaiters": \.fanout.fewWaiters,
      "fanout.messagesBesideBurst": \.fanout.messagesBesideBurst,
      "fanout.messagesPerRound": \.fanout.messagesPerRound,
      "fanout.leastBacklogSteps": \.fanout.leastBacklogSteps,
      "fanout.lingeringWeight": \.fanout.lingeringWeight,
      "fanout.sharedFilters": \.fanout.sharedFilters,
      "reading.window": \.reading.window,
      "reading.filtersPerChange": \.reading.filtersPerChange,
      "reading.catchUpPages": \.reading.catchUpPages,
      "reading.headStartsPerSecond": \.reading.headStartsPerSecond,
      "reading.startsAtOnce": \.reading.startsAtOnce,
      "reading.sharedPages": \.reading.sharedPages,
      "reading.sharedPageBytes": \.reading.sharedPageBytes,
      "reading.sharedPageLifetime": \.reading.sharedPageLifetime.drawnMilliseconds,
      "reading.pollOvertime": \.reading.pollOvertime.drawnMilliseconds,
      "reading.quickCatchUpRead": \.reading.quickCatchUpRead.drawnMilliseconds,
      "reading.pageBytes": \.reading.pageBytes,
      "reading.smallestPageBytes": \.reading.smallestPageBytes,
      "reading.catchUpFilters": \.reading.catchUpFilters,
      "credentialCacheBytes": \.credentialCacheBytes,
      "unansweredBytes": \.unansweredBytes,
      "waitingPageBytes": \.waitingPageBytes,
    ]
  }

  static var router: Table<RouterSettings> {
    [
      "reads.pages": \.reads.pages,
      "reads.histories": \.reads.histories,
      "reads.lists": \.reads.lists,
      "reads.spare": \.reads.spare,
    ]
  }

  static var links: Table<LinkSettings> {
    [
      "pageBytes": \.pageBytes
    ]
  }

  static var broker: Table<BrokerSettings> {
    [
      "readingThreads": \.readingThreads,
      "writeAheadLog.maximumRoundBytes": \.writeAheadLog.maximumRoundBytes,
      "writeAheadLog.smallRoundBytes": \.writeAheadLog.smallRoundBytes,
      "writeAheadLog.quickRounds": \.writeAheadLog.quickRounds,
      "writeAheadLog.writebackBytes": \.writeAheadLog.writebackBytes,
      "writeAheadLog.concurrentSyncs": \.writeAheadLog.concurrentSyncs,
      "journal.indexSpacingBytes": \.journal.indexSpacingBytes,
      "journal.indexNodeBytes": \.journal.indexNodeBytes,
      "journal.smallestIndexingBytes": \.journal.smallestIndexingBytes,
    ]
  }

  static var replica: Table<ReplicaSettings> {
    [
      "recentTailBytes": \.recentTailBytes,
      "firstValuesPageBytes": \.firstValuesPageBytes,
      "valuesPageBytes": \.valuesPageBytes,
      "examinedBytesPerRead": \.examinedBytesPerRead,
      "callsPerRead": \.callsPerRead,
      "reading.stepsPerPage": \.reading.stepsPerPage,
      "reading.longestPage": \.reading.longestPage.drawnMilliseconds,
      "reading.searches": \.reading.searches,
      "reading.searchSteps": \.reading.searchSteps,
      "reading.heldReads": \.reading.heldReads,
      "reading.readAheadLifetime": \.reading.readAheadLifetime.drawnMilliseconds,
      "reading.shortestExpiredRun": \.reading.shortestExpiredRun,
      "reading.expiredRuns": \.reading.expiredRuns,
      "largestStateInTurn": \.largestStateInTurn,
      "rowsPerStep": \.rowsPerStep,
      "smallestErasure": \.smallestErasure,
      "garbageBytes": \.garbageBytes,
      "examinedBytesPerErasure": \.examinedBytesPerErasure,
      "erasedBytesPerRest": \.erasedBytesPerRest,
      "bytesPerIndexingStep": \.bytesPerIndexingStep,
      "checkedBytesPerSave": \.checkedBytesPerSave,
      "raft.maximumAppendBytes": \.raft.maximumAppendBytes,
      "raft.entryCacheBytes": \.raft.entryCacheBytes,
    ]
  }

  var names: [String] {
    let tables: [[String]] = [
      Self.edge.map(\.key), Self.router.map(\.key), Self.links.map(\.key), Self.broker.map(\.key),
      Self.replica.map(\.key),
    ]
    return tables.joined().filter(contains)
  }

  func contains(_ name: String) -> Bool {
    switch self {
    case .none: return false
    case .all: return true
    case .drawn(let seed, let excepted):
      var random = SeededGenerator(seed: Bytes("\(seed) \(name)").withUnsafeBytes { StableHash.of($0) })
      return random.below(Self.oneIn) == 0 && !excepted.contains(name)
    }
  }

  func apply<Settings>(_ table: Table<Settings>, to settings: inout Settings) {
    for (name, path) in table where contains(name) { settings[keyPath: path] = min(settings[keyPath: path], 1) }
  }
}

extension TimeSpan {
  /// Lets a duration stand in a table of numbers.
  fileprivate var drawnMilliseconds: Int {
    get { Int(milliseconds) }
    set { self = .milliseconds(newValue) }
  }
}
