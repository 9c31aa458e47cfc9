import Core
import Glibc
import Journal
import Linux
import Testing

@testable import Disks

@Suite("The list of shards in a data directory") struct HeldShardsTests {
  private func open(_ temporary: TemporaryDirectory) throws -> DataDirectory {
    try DataDirectory(
      path: temporary.path + "/data", in: LinuxFiles(), fresh: NodeIdentity(node: NodeID(7)), holder: "a test")
  }

  @Test("The list is stored and survives a restart, with all later changes")
  func remembered() throws {
    let temporary = TemporaryDirectory()
    try {
      let holdings = try HeldShards(in: open(temporary), first: [ShardID(3), ShardID(1)])
      try holdings.add(ShardID(8))
      try holdings.remove(ShardID(3))
    }()
    let directory = try open(temporary)
    let holdings = try HeldShards(in: directory, first: [ShardID(0)])
    #expect((0..<10).filter { holdings.contains(ShardID($0)) } == [1, 8])
    try holdings.remove(ShardID(1))
    try holdings.remove(ShardID(8))
    let text = try directory.read(.heldShards)
    #expect(text == "none\n")
    let emptied = try HeldShards(in: directory, first: [ShardID(0)])
    #expect(!emptied.contains(ShardID(0)))
  }

  @Test("The child of a split is remembered after its removal and a restart, and half a birth is deleted")
  func children() throws {
    let temporary = TemporaryDirectory()
    let directory = try open(temporary)
    try HeldShards(in: directory, first: [ShardID(0), ShardID(1)]).remove(ShardID(1), isChild: true)
    let held = try HeldShards(in: directory, first: [])
    #expect(held.hasEverHeld(ShardID(1)) && !held.contains(ShardID(1)) && !held.hasEverHeld(ShardID(2)))
    for shard in [ShardID(0), ShardID(2)] {
      _ = try directory.shard(shard)
      try held.removeLeftovers(of: shard)
    }
    #expect(try directory.shards() == [ShardID(0)])
  }

  @Test("An abandoned copy of a shard that was not deleted before a crash is deleted at the next start")
  func abandonedCopies() throws {
    let temporary = TemporaryDirectory()
    let directory = try open(temporary)
    for shard in [2, 5] {
      let journal = try directory.shard(ShardID(shard))
      try JournalDisk(directory: journal).perform(.create(.segment(Offset(1)), reserve: 4096))
    }
    _ = try HeldShards(in: directory, first: [ShardID(2), ShardID(5)])
    try directory.write(.heldShards, "5\n")
    _ = try HeldShards(in: directory, first: [])
    let left = try directory.shards()
    #expect(left == [ShardID(5)])
    #expect(access(temporary.path + "/data/shards/5/00000000000000000001.log", F_OK) == 0)
  }

  @Test("A damaged list is reported as an error", arguments: ["", "5", "5 \n", "five\n", "5,6\n", "70000\n"])
  func damaged(text: String) throws {
    let temporary = TemporaryDirectory()
    let directory = try open(temporary)
    try directory.write(.heldShards, text)
    let outcome = Result { () throws(DataDirectoryError) in _ = try HeldShards(in: directory, first: []) }
    guard case .failure(.damagedShardList(directory.path)) = outcome else {
      Issue.record("'\(text)' was accepted")
      return
    }
  }
}
