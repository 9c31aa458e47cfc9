import Core
import ShardAPI
import Testing

@testable import Shard

@Suite struct HiddenChangesTests {
  private static let start = WallTime(milliseconds: 1_000_000)

  private func add(deletionOf topic: String, at offset: UInt64, to changes: inout HiddenChanges) {
    var draft = RecordDraft()
    draft.flags = .noMessage
    var record = ByteBuffer()
    draft.encode(topic: topic, properties: [2, TopicChange.Effect.delete.rawValue, 0, 0], payload: [], into: &record)
    let stamp = RecordStamp(offset: Offset(offset), previous: .zero, time: Self.start, term: 1)
    record.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
    record.freeze().withView { changes.add(deletion: $0) }
  }

  @Test("A deletion has its name for a minute, and then only makes the readers of its topic reload")
  func lifetime() throws {
    var changes = HiddenChanges()
    add(deletionOf: "lots/7", at: 5, to: &changes)
    let (lots, others) = ([try Filter("lots/+")], [try Filter("bids/+")])
    changes.forgetOldNames(at: WallTime(milliseconds: Self.start.milliseconds + 59_999))
    #expect(changes.deletions(after: Offset(4), upTo: Offset(5)).count == 1)
    #expect(changes.deletions(after: Offset(5), upTo: Offset(9)).isEmpty)
    #expect(!changes.hasUnnamed(matching: lots, after: Offset(4)))
    changes.forgetOldNames(at: WallTime(milliseconds: Self.start.milliseconds + 60_000))
    #expect(changes.deletions(after: Offset(4), upTo: Offset(5)).isEmpty)
    #expect(changes.hasUnnamed(matching: lots, after: Offset(4)))
    #expect(!changes.hasUnnamed(matching: lots, after: Offset(5)))
    #expect(!changes.hasUnnamed(matching: others, after: Offset(4)))
  }

  @Test("Of 10,000 deletions at once, the newest keep their names within the limit, and none is lost")
  func burst() throws {
    var changes = HiddenChanges()
    for number in 1...UInt64(10_000) { add(deletionOf: "lots/\(number)", at: number, to: &changes) }
    let named = changes.deletions(after: .zero, upTo: Offset(10_000))
    let bytes = named.reduce(0) { $0 + $1.count }
    #expect(bytes <= HiddenChanges.mostNamedBytes && bytes > HiddenChanges.mostNamedBytes - 100)
    let (lots, lastUnnamed) = ([try Filter("lots/+")], UInt64(10_000 - named.count))
    #expect(changes.hasUnnamed(matching: lots, after: Offset(lastUnnamed - 1)))
    #expect(!changes.hasUnnamed(matching: lots, after: Offset(lastUnnamed)))
  }

  @Test("Topics that were chosen for one bucket of the public hash make no other reader reload")
  func chosenTopics() throws {
    var changes = HiddenChanges()
    var (number, chosen) = (0, 0)
    while chosen <= ForgottenTopics.largestBucket {
      number += 1
      Bytes("mallory/\(number)").withUnsafeBytes { topic in
        guard StableHash.of(topic, seed: 1) % UInt64(ForgottenTopics.bucketCount) == 0 else { return }
        chosen += 1
        changes.addUnnamed(topic, at: Offset(UInt64(chosen)))
      }
    }
    let victim = [try Filter("ann/+")]
    #expect(!changes.hasUnnamed(matching: victim, after: .zero))
  }
}
