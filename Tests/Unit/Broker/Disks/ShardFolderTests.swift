import Core
import Glibc
import Journal
import Linux
import Testing

@testable import Disks

@Suite("The folders of shards") struct ShardFolderTests {
  private let temporary = TemporaryDirectory()
  private let map = try! ShardMap(2).adding(ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(7)))

  private func open() throws -> DataDirectory {
    var fresh = NodeState(node: NodeID(7), cluster: nil, shardMap: ShardMap(2))
    fresh.cluster = ClusterID(1)
    return try DataDirectory(path: temporary.path, in: LinuxFiles(), fresh: fresh, holder: "a test")
  }

  private func createFiles(of shard: Int, in directory: DataDirectory) throws {
    try JournalDisk(directory: directory.shard(ShardID(shard))).perform(.create(.segment(Offset(1)), reserve: 4096))
  }

  private func hasFiles(_ folder: String) -> Bool {
    access("\(temporary.path)/shards/\(folder)/00000000000000000001.log", F_OK) == 0
  }

  @Test("Held shards survive a restart with their map, and a child is remembered after its removal")
  func remembered() throws {
    do {
      let directory = try open()
      for shard in 0..<3 {
        try directory.beginCreating(ShardID(shard))
        try createFiles(of: shard, in: directory)
        try directory.hold(ShardID(shard), of: map)
      }
      try directory.release(ShardID(1))
      try directory.release(ShardID(2))
    }
    let state = try open().state
    #expect(state.shards.held == [ShardID(0)] && state.shardMap == map)
    #expect(state.shards.hasEverHeld(ShardID(2)) && !state.shards.hasEverHeld(ShardID(1)))
    #expect(["0", "1", "2"].filter(hasFiles) == ["0"])
  }

  @Test("A folder whose creation a crash has interrupted is deleted at the next start")
  func unfinished() throws {
    do {
      let directory = try open()
      try directory.beginCreating(ShardID(2))
      try createFiles(of: 2, in: directory)
    }
    let directory = try open()
    #expect(try !hasFiles("2") && directory.setAsideFolders().isEmpty)
    #expect(!directory.state.shards.hasEverHeld(ShardID(2)))
  }

  @Test("Any other folder is set aside, each time under a new name, and its shard is doubted")
  func unexpected() throws {
    for _ in 0..<2 { try createFiles(of: 1, in: open()) }
    let directory = try open()
    #expect(try directory.setAsideFolders() == ["1.set-aside-1", "1.set-aside-2"])
    #expect(try directory.setAsideFolders().allSatisfy(hasFiles) && !hasFiles("1"))
    #expect(directory.state.shards.doubted == [ShardID(1)])
  }

  @Test("A folder that appears while the node runs is not overwritten by a new replica")
  func appeared() throws {
    let directory = try open()
    try createFiles(of: 1, in: directory)
    try directory.beginCreating(ShardID(1))
    #expect(hasFiles("1.set-aside-1") && directory.state.shards.doubted == [ShardID(1)])
  }
}
