import Core
import Testing

@Suite struct LogDistanceTests {
  @Test(
    "Offsets that a restore has skipped are no entries",
    arguments: [
      (3, 9, 6, false), (9, 3, 0, false), (3, 999, 0, true), (3, 1004, 5, true), (1000, 1004, 4, false),
      (3, 5002, 3, true), (999, 999, 0, false), (5000, 5000 + 1 << 40, 1 << 40, false),
    ] as [(UInt64, UInt64, UInt64, Bool)])
  func restores(start: UInt64, end: UInt64, entries: UInt64, crossesRestore: Bool) {
    var settings = ClusterSettings()
    settings.ancestors = [5000, 1000].map { Ancestor(cluster: ClusterID($0), end: Offset($0), shardCount: 1) }
    let distance = LogDistance(from: Offset(start), to: Offset(end), in: settings)
    #expect(distance.entries == entries && distance.crossesRestore == crossesRestore)
  }
}
