import Foundation
import Testing

/// The simulator can draw a setting, but not a constant; see `LimitScenarios`.
@Suite("The constants on the way to a subscriber")
struct ReadingConstantTests {
  private static let folders = [
    "Sources/Edge/Reading/", "Sources/Edge/Edge/Services/Reading/", "Sources/Edge/Edge/Services/Fanout/",
    "Sources/Edge/Edge/Services/Subscriptions/", "Sources/Broker/Replica/Reading/", "Sources/Broker/Shard/Reading/",
    "Sources/Broker/Journal/TopicIndex/",
  ]

  /// Why these are not in `ReadingLimits`, `FanoutLimits` or `ReplicaReadLimits`.
  private static let reasons: KeyValuePairs<String, [String]> = [
    "It is the default of a limit that is drawn.": ["defaultMaximumBytes", "filtersPerChange"],
    "It is a weight or a divisor for a limit that is drawn.": [
      "overhead", "partsPerPage", "stepsPerInsertion", "bytesPerMessageBesideBurst", "nanosecondsPerSubscriber",
    ],
    "It only decides how memory is allocated.": [
      "chunkSize", "largestShared", "keptChunks", "keptContents", "keptCapacity", "sparseDivisor",
    ],
    "It only delays a request, as a slow link does.": ["unansweredFilters", "memory"],
    "It is part of a format.": ["levelCount", "checksumSize", "greatestDepth"],
    "It chooses between two ways to the same records. The tests of the journal and the replica compare both with a model.":
      [
        "largestHole", "largestHop", "largestRead", "mostShapes", "costOfIndexByte", "linearLimit",
        "mostComparedFilters",
      ],
    "Beyond it, the replica forgets a hint, which costs only time.": ["maximumFullPageEnds", "generation"],
    "Beyond it, a reader gets a gap that may be needless. Simulated clients accept no such gap.": [
      "maximumCount", "mostSteps", "signaturesPerStep",
    ],
    "Beyond it, a reader gets `stale` or a gap instead of a deletion's name.": [
      "nameLifetime", "mostNamedBytes", "mostComparedDeletions",
    ],
    "Beyond it, a reader asks the shard instead of the edge's cache.": ["cachedNameLifetime"],
    "Beyond it, a read is refused. Simulated clients must be served.": ["longestQueue", "longestWait", "timeout"],
    "It only concerns a metric.": ["longestMilliseconds"],
    "Beyond it, a cursor that has passed no message of its consumer is stored less often.": ["idleAfter"],
    "Beyond it, a subscription is refused.": [
      "maximumRepetitions", "maximumStoredCursors", "maximumNewest", "maximumWithSameFilter",
    ],
  ]

  @Test("Each number and each duration is a setting, or says why not")
  func constants() {
    let files = SourceTree.here.files.filter { Self.folders.contains(where: $0.path.hasPrefix) }
    let names = files.flatMap(\.codeLines).filter { $0.code.hasWord("static") }.compactMap {
      $0.code.firstMatch(of: /static (?:let|var) (\w+)(?:: \w+)? [={] (?:\d|(?:TimeSpan)?\.\w*seconds)/).map {
        String($0.1)
      }
    }
    let difference = Set(names).symmetricDifference(Self.reasons.flatMap(\.value))
    #expect(difference.isEmpty, "make a new one a setting or give a reason, and remove the reason of one that is gone")
  }
}
