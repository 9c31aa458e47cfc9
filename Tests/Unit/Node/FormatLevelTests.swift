import Configuration
import Core
import FeatureKit
import ShardAPI
import Testing

@Suite("Format levels")
struct FormatLevelTests {
  @Test("A feature that the first release does not have declares a later level")
  func features() {
    let features = shardFeatures.filter { $0.level == .first }
    let tags = features.map { $0.tag.value } + features.flatMap { $0.shorterGraces }.map { $0.tag.value }
    #expect(tags.sorted() == [1, 2, 3, 4, 5, 7, 20, 21, 22, 23, 24, 30])
    #expect(shardFeatures.map { $0.level }.allSatisfy { $0 <= .newest })
  }

  /// Never change the numbers. A broker of the first release would stop its shard at such a command.
  @Test("A command that the first release does not have declares a later level, in FeatureTable.level(of:)")
  func commands() {
    let tables = FeatureTables(of: shardFeatures.filter { $0.level == .first }).all
    let found = tables.compactMap { firstCommands(of: $0) }
    let released = [
      "ConsumerTable 4", "EdgeList 2", "GroupTable 7", "ListTable<Device> 4", "ListTable<Sighting> 2",
      "ListTable<StoredRevocation> 2", "RosterTable 1", "SessionTable 8", "WebhookTable 7",
    ]
    #expect(found.sorted() == released)
  }

  private func firstCommands<Table: FeatureTable>(of table: Table) -> String? {
    let count = Table.Command.blanks.count { Table.level(of: $0) == .first }
    return count == 0 ? nil : "\(Table.self) \(count)"
  }
}
