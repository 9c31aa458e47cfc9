import Core
import Disks
import Glibc
import WAL
import Journal
import Linux
import Testing

@Suite("Data directories") struct DataDirectoryTests {
  static let fresh = NodeState(node: NodeID(0xabc), cluster: ClusterID(0x123), shardMap: ShardMap(16))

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

  func write(_ bytes: Bytes, to path: String) {
    let file = fopen(path, "w")!
    bytes.withUnsafeBytes { _ = fwrite($0.baseAddress, 1, $0.count, file) }
    fclose(file)
  }

  func contents(_ path: String) throws -> Bytes { try LinuxFiles().contents(of: path, atMost: 1 << 20) }

  @Test("A directory whose state cannot be read is not taken for a new one")
  func unreadableState() throws {
    let temporary = TemporaryDirectory()
    let path = temporary.path + "/data"
    #expect(try !DataDirectory.wasUsed(at: path, in: LinuxFiles()))
    _ = try open(path)
    for name in DataDirectory.stateNames {
      unlink("\(path)/\(name)")
      symlink(name, "\(path)/\(name)")
    }
    #expect(failure(path) != nil)
  }

  @Test("A new directory is created with its parents and keeps its state")
  func newDirectory() throws {
    let temporary = TemporaryDirectory()
    let path = temporary.path + "/x/y/data"
    let map = try ShardMap(32, together: [Filter("a b/+")])
    do {
      let first = try open(path)
      #expect(first.state == Self.fresh && first.repairedProblem == nil)
      try first.change { $0.shardMap = map }
    }
    let other = NodeState(node: NodeID(1), cluster: nil, shardMap: ShardMap(1))
    let again = try DataDirectory(path: path, in: LinuxFiles(), fresh: other, holder: "node c")
    #expect(again.state.node == NodeID(0xabc) && again.state.cluster == ClusterID(0x123) && again.state.shardMap == map)
    let shard = try again.shard(ShardID(3))
    #expect(shard.path == path + "/shards/3")
  }

  @Test(
    "No flipped bit, no cut and no older version of one copy changes the state", arguments: DataDirectory.stateNames)
  func damagedCopy(name: String) throws {
    let temporary = TemporaryDirectory()
    let path = "\(temporary.path)/\(name)"
    _ = try open(temporary.path)
    let older = try contents(path)
    try open(temporary.path).change { $0.incarnation = 5 }
    let whole = try contents(path).withUnsafeBytes { [UInt8]($0) }
    let flipped = whole.indices.map { index in whole.enumerated().map { $0 == index ? $1 ^ 1 << (index % 8) : $1 } }
    for damaged in (flipped + whole.indices.map { Array(whole[..<$0]) }).map(Bytes.init) + [older] {
      write(damaged, to: path)
      #expect(try OfflineDirectory(path: temporary.path, in: LinuxFiles()).state?.incarnation == 5)
    }
    #expect(try open(temporary.path).repairedProblem == "\(name) is out of date")
    #expect(try open(temporary.path).repairedProblem == nil)
  }

  @Test("The stored map never goes back")
  func storedMap() throws {
    let split = try ShardMap(16).adding(ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(7)))
    var state = Self.fresh
    state.learn(split.completed())
    state.learn(split)
    #expect(state.shardMap == split.completed())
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

  @Test("What an interrupted restore has left is recognized")
  func interruptedRestore() {
    let temporary = TemporaryDirectory()
    write("", to: temporary.path + "/" + DataDirectory.unfinishedName)
    #expect(failure(temporary.path) == .unfinishedRestore(temporary.path))
  }

  @Test("A directory with other data is refused and not changed")
  func otherData() {
    let temporary = TemporaryDirectory()
    write("hello", to: temporary.path + "/notes.txt")
    #expect(failure(temporary.path) == .notADataDirectory(temporary.path, holds: "notes.txt"))
    #expect(access(temporary.path + "/lock", F_OK) != 0)
  }

  /// Stores a state as a program of this level does, and returns the content of its files.
  private func store(_ settings: ClusterSettings?, at level: FormatLevel, in path: String) throws -> Bytes {
    var state = NodeState(node: NodeID(1), cluster: nil, shardMap: ShardMap(1))
    state.settings = settings
    state.settings?.level = level
    let number: [UInt8] = [1, 0, 0, 0, 0, 0, 0, 0]
    let content = try level.encoded().array + number + state.encoded().array + [0]
    let file = ChecksummedFile.encode("TIDENODE", Bytes(content))
    for name in DataDirectory.stateNames { write(file, to: "\(path)/\(name)") }
    return file
  }

  @Test("A directory of a release before 0.6.0 is refused, and stays as it is")
  func tooOld() throws {
    let temporary = TemporaryDirectory()
    _ = try open(temporary.path)
    let file = try store(ClusterSettings(), at: FormatLevel(3, since: "0.5.0"), in: temporary.path)
    #expect(failure(temporary.path)?.description.contains("use it with release 0.6.0 first") == true)
    for name in DataDirectory.stateNames { #expect(try contents("\(temporary.path)/\(name)") == file) }
  }

  @Test(
    "A directory of 0.6.0 opens, also without settings, and 0.6.0 refuses it from then on",
    arguments: [ClusterSettings(), .unknown, nil])
  func upgrade(settings: ClusterSettings?) throws {
    let temporary = TemporaryDirectory()
    _ = try open(temporary.path)
    let level = settings?.areUnknown == false ? FormatLevel.oldestReadable : FormatLevel(1, since: "")
    _ = try store(settings, at: level, in: temporary.path)
    #expect(try open(temporary.path).state.level == .baseline)
    for name in DataDirectory.stateNames {
      let file = try contents("\(temporary.path)/\(name)")
      #expect(throws: DataDirectoryError.self) { try StateCopies.decode(file, of: "", upTo: .oldestReadable) }
    }
  }

  @Test("A newer format, a lost state, the state of another node and a file instead of a directory are reported")
  func refusals() throws {
    let temporary = TemporaryDirectory()
    let paths = DataDirectory.stateNames.map { "\(temporary.path)/\($0)" }
    _ = try open(temporary.path)
    let newer = ChecksummedFile.encode("TIDENODE", Bytes([200, 0, 0, 0, 5, 0, 0, 0] + "3.1.0 and anything".utf8))
    write(newer, to: paths[0])
    let refusal = try #require(failure(temporary.path))
    #expect("\(refusal)".contains("needs release 3.1.0 or newer") && "\(refusal)".contains("nothing was changed"))
    #expect(try contents(paths[0]) == newer)

    let other = TemporaryDirectory()
    let stranger = NodeState(node: NodeID(1), cluster: nil, shardMap: ShardMap(1))
    _ = try DataDirectory(path: other.path, in: LinuxFiles(), fresh: stranger, holder: "node c")
    write(try contents(other.path + "/state.a"), to: paths[0])
    #expect(failure(temporary.path) == .mixedState(temporary.path))

    for path in paths { write("damaged", to: path) }
    #expect(failure(temporary.path) == .lostState(temporary.path))
    for path in paths { unlink(path) }
    #expect(failure(temporary.path) == .lostState(temporary.path))
    let file = temporary.path + "/lock"
    guard case .unusable(file, _) = failure(file) else {
      Issue.record("a file was accepted as a directory")
      return
    }
  }

  @Test("A node starts with a damaged write-ahead log, keeps the log, and marks all affected shards as in doubt")
  func damagedWriteAheadLog() throws {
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
    write("half of it", to: temporary.path + "/state.a.new")
    #expect(try open(temporary.path).state == Self.fresh)
  }
}
