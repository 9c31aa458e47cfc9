import Core
import Testing

@Suite("Cursors from before a restore")
struct AncestorTests {
  private static let parent = ClusterID(0x0123_4567_89ab)
  private static let own = ClusterID(restoredFrom: parent, random: 1)
  private static let sibling = ClusterID(restoredFrom: parent, random: 2)

  /// Shard 1 has the topics `b/#`. The backup had two shards, and the new offsets begin after 1000.
  private func translate(_ text: String, of cluster: ClusterID = parent, for filters: String..., keeps: Bool = true)
    throws -> String?
  {
    var settings = ClusterSettings()
    settings.descend(from: Ancestor(cluster: Self.parent, end: Offset(1000), shardCount: 2), keepingPositions: keeps)
    let map = try ShardMap(splits: [ShardMap.Split(ShardID(0), by: .filter(Filter("b/#")))])
    let old = try Cursor(parsing: "v1~\(cluster)~\(text)")
    let cursor = settings.translate(old, for: try filters.map { try Filter($0) }, into: Self.own, map: map)
    return cursor.map { String($0.description.dropFirst("v1~\(Self.own)~".count)) }
  }

  @Test func offsetsStayButNeverPassTheGap() throws {
    #expect(try translate("0.7~1.5000", for: "#") == "0.7~1.999")
    #expect(try translate("0.7~known:0.5000", for: "a") == "0.7")
  }

  @Test func aChildThatTheBackupLacksStandsForItsParent() throws {
    #expect(try translate("2.60", for: "a") == "0.60")
    #expect(try translate("2.60~3.90", for: "a", "b/1") == "0.90~1.90")
    #expect(try translate("0.7~1.8~2.60", for: "#") == "0.7~1.8")
  }

  @Test func oneChildDoesNotStandForTwoShards() throws { #expect(try translate("2.60", for: "#") == "") }

  @Test func anotherRestoreCanHaveTheTopicsInAnotherShard() throws {
    #expect(try translate("1.5000", of: Self.sibling, for: "a") == "0.999")
  }

  @Test func otherCursorsAreNotTranslated() throws {
    #expect(try translate("0.7", of: Self.own, for: "a") == nil)
    #expect(try translate("0.7", of: ClusterID(0xffff_ffff_ffff), for: "a") == nil)
    #expect(try translate("0.7", for: "a", keeps: false) == nil)
  }
}
