import Core
import ShardAPI
import Testing

@testable import MQTTSessions

@Suite("Saving a large session by patches")
struct PatchTests {
  private var random = SeededGenerator(seed: 1)

  private mutating func noise(_ count: Int) -> [UInt8] { (0..<count).map { _ in UInt8(random.below(256)) } }

  @Test("A patch gives the new bytes, and is about as large as the changes, wherever they are")
  mutating func roundTrip() {
    for _ in 0..<100 {
      let old = noise(random.below(5000))
      var new = old
      for _ in 0..<3 {
        let start = random.below(new.count + 1)
        let end = min(new.count, start + random.below(300))
        new.replaceSubrange(start..<end, with: noise(random.below(20)))
      }
      let patch = Patch.make(from: Bytes(old), to: Bytes(new))
      #expect(Patch.apply(patch, to: Bytes(old), maximumLength: new.count) == Bytes(new))
      #expect(patch.count < 600)
    }
  }

  @Test("A change at both ends, as each QoS 2 message makes it, repeats none of the bytes between them")
  mutating func bothEnds() {
    let middle = noise(300)
    let old: [UInt8] = [0] + middle
    let new: [UInt8] = [1] + middle + [1]
    #expect(Patch.make(from: Bytes(old), to: Bytes(new)).count == 30)
  }

  @Test("A patch is refused for other bytes, if it is cut, and if it gives too much")
  mutating func refusals() {
    let old = Bytes(noise(1000))
    let patch = Patch.make(from: old, to: old)
    #expect(Patch.apply(patch, to: Bytes(noise(1000)), maximumLength: 1000) == nil)
    #expect(Patch.apply(patch, to: old.slice(0..<999), maximumLength: 1000) == nil)
    #expect(Patch.apply(patch, to: old, maximumLength: 999) == nil)
    for length in 0..<patch.count { #expect(Patch.apply(patch.slice(0..<length), to: old, maximumLength: 1000) == nil) }
  }

  @Test(
    "A patch builds on a save that is not applied yet. If that one is refused, the patch changes nothing",
    arguments: [true, false])
  mutating func pendingSave(isApplied: Bool) throws {
    var table = SessionTable()
    var patches = SessionPatches()
    let client = Bytes("c")
    let time = WallTime(milliseconds: 0)
    let opening = SessionOpening(
      client: client, owner: EdgeIdentity(1), nonce: 1, isClean: true, expiry: 100, will: nil)
    _ = table.apply(.open(opening), at: Offset(1), time: time)
    let claim = SessionClaim(client: client, epoch: 1)
    let filters = noise(5000)
    let save = SessionSave(claim, number: 1, subscriptions: Bytes(filters), progress: nil)
    let last = SessionSave(claim, number: 2, subscriptions: Bytes(filters + [1]), progress: Bytes("p"))
    let changes = [SessionChange.save(save), .close(SessionClosing(last, expiry: 100, will: .discard))].compactMap {
      patches.patch($0, of: table)
    }
    try #require(changes.count == 2)
    if isApplied { _ = table.apply(changes[0].change, at: Offset(2), time: time) }
    let result = table.apply(changes[1].change, at: Offset(3), time: time)
    #expect(result == (isApplied ? .success(.done) : .failure(.sessionDiffers)))
    #expect(table[client]?.subscriptions == (isApplied ? last.subscriptions : Bytes()))
    #expect(table.connectedCount == (isApplied ? 0 : 1))
  }
}
