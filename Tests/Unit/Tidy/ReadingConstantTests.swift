import Foundation
import Testing

/// The simulator can draw a setting, but not a constant; see `LimitScenarios`.
@Suite("The constants on the way to a subscriber")
struct ReadingConstantTests {
  private static let folders = [
    "Sources/Edge/Reading/", "Sources/Edge/Edge/Services/Reading/", "Sources/Edge/Edge/Services/Fanout/",
    "Sources/Edge/Edge/Services/Subscriptions/",
  ]

  /// Why these are not in `ReadingLimits` or `FanoutLimits`.
  private static let reasons: KeyValuePairs<String, [String]> = [
    "It is the default of a limit that is drawn.": ["defaultMaximumBytes", "filtersPerChange"],
    "It is a weight or a divisor for a limit that is drawn.": [
      "overhead", "partsPerPage", "earlyPagesPerPage", "bytesPerMessageBesideBurst", "nanosecondsPerSubscriber",
    ],
    "It only decides how memory is allocated.": [
      "chunkSize", "largestShared", "keptChunks", "keptContents", "keptCapacity",
    ],
    "It only delays a request, as a slow link does.": ["unansweredFilters"],
    "It only concerns a metric.": ["longestMilliseconds"],
    "Beyond it, a subscription is refused.": [
      "maximumRepetitions", "maximumStoredCursors", "maximumNewest", "maximumWithSameFilter",
    ],
  ]

  @Test("Each number is a setting, or says why not")
  func constants() {
    let files = SourceTree.here.files.filter { Self.folders.contains(where: $0.path.hasPrefix) }
    let names = files.flatMap(\.codeLines).filter { $0.code.hasWord("static") }.compactMap {
      $0.code.firstMatch(of: /static (?:let|var) (\w+)(?:: \w+)? [={] \d/).map { String($0.1) }
    }
    let difference = Set(names).symmetricDifference(Self.reasons.flatMap(\.value))
    #expect(difference.isEmpty, "make a new one a setting or give a reason, and remove the reason of one that is gone")
  }
}
