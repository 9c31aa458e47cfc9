import Configuration
import Core
import FeatureKit
import ShardAPI
import Testing

@Suite("Format levels")
struct FormatLevelTests {
  @Test("A feature that the first release does not have declares a later level")
  func features() {
    let tags = shardFeatures.filter { $0.level == .first }.map { $0.tag.value }
    #expect(tags.sorted() == [1, 2, 3, 4, 5, 7, 20, 21, 22, 23, 24, 30])
    #expect(shardFeatures.map { $0.level }.allSatisfy { $0 <= .newest })
  }
}
