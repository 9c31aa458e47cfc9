import Core
import Disks
import Glibc
import GroupLogs
import Journal
import Linux
import Testing

@Suite("Data directories") struct DataDirectoryTests {
  static let fresh = NodeIdentity(node: NodeID(0xabc), cluster: ClusterID(0x123), shards: ShardMap(16))

  func open(_ path: String, holder: String = "node a\npid 1") throws -> DataDirectory {
    try DataDirectory(path: path, in: LinuxFiles(), fresh: Self.fresh, holder: holder)
  }

  func failure(_ path: String) -> DataDirectoryError? {
    do throws(DataDirectoryError) {
      _ = try DataDirectory(path: path, in: LinuxFiles(), fresh: Self.fresh, holder: "node b\npid 2")
      return nil
    } catch {
      return error
    }
  }

  func write(_ text: String, to path: String) {
    let file = fopen(path, "w")!
    fputs(text, file)
    fclose(file)
  }

  func text(_ path: String) -> String {
    let file = fopen(path, "r")!
    defer { fclose(file) }
    var bytes = [UInt8](repeating: 0, count: 4096)
    let count = fread(&bytes, 1, bytes.count, file)
    return String(decoding: bytes[..<count], as: UTF8.self)
  }

  @Test("A directory that cannot be read is not taken for a new one")
  func unreadableIdentity() throws {
    let temporary = TemporaryDirectory()
    let path = temporary.path + "/data"
    #expect(try !DataDirectory.hasIdentity(at: path, in: LinuxFiles()))
    _ = try open(path)
    #expect(try DataDirectory.hasIdentity(at: path, in: LinuxFiles()))
    unlink(path + "/identity")
    symlink("identity", path + "/identity")
    #expect(throws: DataDirectoryError.self) { try DataDirectory.hasIdentity(at: path, in: LinuxFiles()) }
  }

  @Test("A new directory is created with its parents and keeps its identity")
  func newDirectory() throws {
    let temporary = TemporaryDirectory()
    let path = temporary.path + "/x/y/data"
    let map = try ShardMap(32, together: [Filter("a b/+")])
    do {
      let first = try open(path)
      #expect(first.isNew && first.identity == Self.fresh)
      var changed = first.identity
      changed.shards = map
      try first.save(changed)
    }
    let again = try DataDirectory(path: path, in: LinuxFiles(), fresh: NodeIdentity(node: NodeID(1)), holder: "node c")
    #expect(!again.isNew)
    #expect(again.identity.node == NodeID(0xabc) && again.identity.shards == map)
    #expect(again.identity.cluster == ClusterID(0x123))
    let shard = try again.shard(ShardID(3))
    #expect(shard.path == path + "/shards/3")
  }

  @Test("The stored map never goes back, also after a restart, and damage to it is reported")
  func storedMap() throws {
    let temporary = TemporaryDirectory()
    let split = try ShardMap(1).adding(ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(7)))
    #expect(try open(temporary.path).shardMap() == nil)
    try open(temporary.path).save(split.completed())
    let directory = try open(temporary.path)
    try directory.save(split)
    #expect(try directory.shardMap() == split.completed())
    try directory.write(.map, "0000000000\n")
    #expect(throws: DataDirectoryError.damagedMap(temporary.path)) { try directory.shardMap() }
  }

  @Test("A second node gets an error with the holder of the directory, until the first one stops")
  func lock() throws {
    let temporary = TemporaryDirectory()
    do {
      let first = try open(temporary.path)
      let error = try #require(failure(temporary.path))
      #expect(error == .inUse(temporary.path, holder: "node a\npid 1"))
      #expect("\(error)".contains("in use by node a, pid 1"))
      withExtendedLifetime(first) {}
    }
    #expect(failure(temporary.path) == nil)
  }

  @Test("A directory with other data is refused and not changed")
  func otherData() {
    let temporary = TemporaryDirectory()
    write("hello", to: temporary.path + "/notes.txt")
    #expect(failure(temporary.path) == .notADataDirectory(temporary.path, holds: "notes.txt"))
    #expect(access(temporary.path + "/lock", F_OK) != 0)
  }

  @Test("An unsupported format, a damaged or missing identity and a file instead of a directory are reported")
  func refusals() throws {
    let temporary = TemporaryDirectory()
    _ = try open(temporary.path)
    let newer = "tidings 11\nneeds release 3.1.0 or newer\n"
    write(newer, to: temporary.path + "/format")
    let refusal = try #require(failure(temporary.path))
    #expect(refusal == .unsupportedFormat(temporary.path, found: newer))
    #expect("\(refusal)".contains("needs release 3.1.0 or newer") && "\(refusal)".contains("nothing was changed"))
    #expect(text(temporary.path + "/format") == newer)
    write("tidings 2\n", to: temporary.path + "/format")
    #expect(try "\(#require(failure(temporary.path)))".contains("tidings export"))
    write("tidings 10\n", to: temporary.path + "/format")
    write("node 0000000000000abd\ncluster none\nshards 16\nchecksum 00000000\n", to: temporary.path + "/identity")
    #expect(failure(temporary.path) == .damagedIdentity(temporary.path))
    unlink(temporary.path + "/identity")
    #expect(failure(temporary.path) == .damagedIdentity(temporary.path))
    let file = temporary.path + "/lock"
    guard case .unusable(file, _) = failure(file) else {
      Issue.record("a file was accepted as a directory")
      return
    }
  }

  @Test("A node starts with a damaged group log, keeps the log, and marks all affected shards as in doubt")
  func damagedGroupLog() throws {
    let temporary = TemporaryDirectory()
    do {
      let directory = try open(temporary.path)
      for shard in 0..<2 { _ = try directory.shard(ShardID(UInt16(shard))) }
    }
    for shard in 0..<2 { write("a vote", to: "\(temporary.path)/shards/\(shard)/hard.state") }
    write("no head at all", to: temporary.path + "/group-0.log")
    do {
      let directory = try open(temporary.path)
      #expect(directory.replayResult.damaged.first?.quarantinedAs == "group-0.log.damaged")
      #expect(directory.replayResult.inDoubt == [ShardID(0), ShardID(1)])
    }
    for shard in 0..<2 {
      #expect(access("\(temporary.path)/shards/\(shard)/hard.state", F_OK) == 0)
      #expect(access("\(temporary.path)/shards/\(shard)/in.doubt", F_OK) == 0)
    }
    // A second damaged log does not replace the first one.
    write("no head at all", to: temporary.path + "/group-0.log")
    #expect(try open(temporary.path).replayResult.damaged.first?.quarantinedAs == "group-0.log.damaged-2")
  }

  @Test("An interrupted first start can be repeated")
  func interruptedFirstStart() throws {
    let temporary = TemporaryDirectory()
    write("node a", to: temporary.path + "/lock")
    _ = try open(temporary.path)
    unlink(temporary.path + "/identity")
    rmdir(temporary.path + "/shards")
    let again = try open(temporary.path)
    #expect(again.isNew)
  }
}
