import Core
import Disks
import Glibc
import Journal
import Synchronization
import Hosting
import WAL
import Linux
import Testing

@Suite("Journal threads") struct JournalThreadsTests {
  /// A journal, its port, and its results.
  final class Shard: Sendable {
    let results = Mutex<[DiskBatchResult]>([])
    let arrivals = Arrivals()

    func attach(_ threads: JournalThread, _ directory: DirectoryHandle) -> Port {
      let journals = threads.makeSet { [self] round in
        results.withLock { $0 += round }
        for _ in round { arrivals.arrive() }
      }
      journals.attach(directory, as: 1)
      return Port(journals: journals)
    }

    func drainResults() -> [DiskBatchResult] {
      results.withLock { answers in
        defer { answers = [] }
        return answers
      }
    }
  }

  /// Submits batches for a set with a single journal.
  struct Port {
    let journals: JournalSet

    @discardableResult
    func submit(_ batches: [DiskBatch]) -> Bool { journals.submit(batches.map { JournalBatch(journal: 1, $0) }) }
  }

  static func entry(_ offset: Offset, size: Int = 200) -> ByteBuffer {
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: "t", payload: [UInt8](repeating: UInt8(offset.value % 251), count: size), into: &buffer)
    buffer.withUnsafeMutableBytes {
      RecordStamp(offset: offset, previous: .zero, time: WallTime(milliseconds: 5), term: 1).stamp($0.baseAddress!)
    }
    return buffer
  }

  /// Appends `count` entries and waits until they are durable.
  func fill(_ directory: DirectoryHandle, count: Int, isAwaited: Bool = true) throws -> (
    syncedRounds: Int, next: Offset
  ) {
    var disk = JournalDisk(directory: directory)
    let opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    var log = opening.log
    let threads = try JournalThread.start(on: LinuxMachine())
    threads.setAwaited(isAwaited)
    let shard = Shard()
    let journals = threads.makeSet { round in
      shard.results.withLock { $0 += round }
      shard.arrivals.arrive()
    }
    journals.attach(directory, as: 1)
    let port = Port(journals: journals)
    var output = JournalOutput()
    for _ in 0..<count {
      _ = log.append(Self.entry(log.next), into: &output)
      port.submit(output.batches)
      output.removeAll()
    }
    var roundCount = 0
    while log.durable.next < log.next {
      shard.arrivals.wait(for: 1)
      roundCount += 1
      for answer in shard.drainResults() {
        #expect(answer.error == nil)
        log.completed(answer.ticket, into: &output)
      }
      port.submit(output.batches)
      output.removeAll()
    }
    threads.stop()
    return (roundCount, log.next)
  }

  @Test(
    "A thousand appends become durable in far fewer rounds, and are there after reopening", arguments: [true, false])
  func groupCommit(isAwaited: Bool) throws {
    let temporary = TemporaryDirectory()
    let directory = try temporary.handle()
    let (rounds, next) = try fill(directory, count: 1000, isAwaited: isAwaited)
    #expect(next == Offset(1001))
    #expect(rounds < 1000)
    var disk = JournalDisk(directory: directory)
    var opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    #expect(opening.verdict == .clean)
    #expect(opening.log.durable == Offset(1000))
    var count = 0
    while let chunk = try opening.replay.next(disk: &disk) {
      chunk.withUnsafeBytes { for _ in RecordSequence(trusting: $0) { count += 1 } }
    }
    #expect(count == 1000)
  }

  @Test("The reading thread returns the bytes of a plan, and reports a missing file")
  func reading() throws {
    let temporary = TemporaryDirectory()
    let directory = try temporary.handle()
    _ = try fill(directory, count: 100)
    var disk = JournalDisk(directory: directory)
    let opening = try JournalLog.open(disk: &disk, settings: JournalSettings())
    let found = opening.log.plan(single: Offset(42))
    let plan = try #require(found)
    let reader = try Worker(named: "reader", on: LinuxMachine())
    let arrivals = Arrivals()
    let results = Mutex<[Result<Bytes, DiskError>]>([])
    func read(_ directory: DirectoryHandle) {
      reader.perform {
        let result = directory.read(plan)
        results.withLock { $0.append(result) }
        arrivals.arrive()
      }
      arrivals.wait(for: 1)
    }
    read(directory)
    let empty = TemporaryDirectory()
    read(try empty.handle())
    reader.stop()
    let (bytes, missing) = results.withLock { ($0[0], $0[1]) }
    let entries = try plan.parse(bytes.get())
    #expect(entries.first == Offset(42) && entries.count == 1)
    guard case .failure(let error) = missing else {
      Issue.record("reading a missing file succeeded")
      return
    }
    #expect(error.kind == .missing)
  }

  @Test("After a failure, all later batches of the journal fail, and other journals continue")
  func failure() throws {
    let broken = TemporaryDirectory()
    let sound = TemporaryDirectory()
    let threads = try JournalThread.start(on: LinuxMachine())
    let first = Shard()
    let second = Shard()
    let brokenPort = first.attach(threads, try broken.handle())
    let soundPort = second.attach(threads, try sound.handle())
    let segment = JournalFileName.segment(Offset(1))
    let create = DiskBatch(ticket: JournalTicket(1), operations: [.create(segment, reserve: 4096)])
    let write = DiskBatch(
      ticket: JournalTicket(2),
      operations: [.write(.segment(Offset(9)), at: 0, Bytes([1])), .sync(.segment(Offset(9)))])
    let after = DiskBatch(ticket: JournalTicket(3), operations: [.write(segment, at: 0, Bytes([1])), .sync(segment)])
    brokenPort.submit([create, write, after])
    soundPort.submit([create, DiskBatch(ticket: JournalTicket(2), operations: after.operations)])
    first.arrivals.wait(for: 3)
    second.arrivals.wait(for: 2)
    threads.stop()
    let answers = first.drainResults()
    #expect(answers.map(\.ticket.value) == [1, 2, 3])
    #expect(answers[0].error == nil)
    #expect(answers[1].error?.kind == .missing)
    #expect(answers[2].error == answers[1].error)
    #expect(second.drainResults().allSatisfy { $0.error == nil })
    #expect(!brokenPort.submit([create]))
  }

  @Test("If an index by topic cannot be written, its journal continues")
  func failedIndex() throws {
    let temporary = TemporaryDirectory()
    let index = JournalFileName.topics(Offset(1))
    // No file can be renamed to a directory.
    mkdir(temporary.path + "/" + index.text, 0o700)
    let threads = try JournalThread.start(on: LinuxMachine())
    let shard = Shard()
    shard.attach(threads, try temporary.handle()).submit([
      DiskBatch(ticket: JournalTicket(1), operations: [.replace(index, header: Bytes([1]), body: Bytes())]),
      DiskBatch(ticket: JournalTicket(2), operations: [.create(.segment(Offset(2)), reserve: 4096)]),
    ])
    shard.arrivals.wait(for: 2)
    threads.stop()
    #expect(shard.drainResults().map { $0.error?.file } == [index, nil])
  }

  @Test("If a sync fails, no write that depends on it is confirmed")
  func failedSync() throws {
    let temporary = TemporaryDirectory()
    // Writing to the null device succeeds, but syncing it fails.
    symlink("/dev/null", temporary.path + "/00000000000000000001.log")
    let threads = try JournalThread.start(on: LinuxMachine())
    let shard = Shard()
    let port = shard.attach(threads, try temporary.handle())
    let segment = JournalFileName.segment(Offset(1))
    let operations: [DiskOperation] = [.write(segment, at: 0, Bytes([1])), .sync(segment)]
    port.submit((1...3).map { DiskBatch(ticket: JournalTicket($0), operations: operations) })
    shard.arrivals.wait(for: 3)
    threads.stop()
    let answers = shard.drainResults()
    #expect(answers.map(\.ticket.value) == [1, 2, 3])
    #expect(answers.allSatisfy { $0.error?.operation == "sync" && $0.error?.kind == .failed })
  }

  @Test("If space cannot be reserved, the request fails completely and leaves nothing behind")
  func refusedSpace() throws {
    let temporary = TemporaryDirectory()
    let disk = JournalDisk(directory: try temporary.handle())
    let segment = JournalFileName.segment(Offset(1))
    try disk.perform(.create(segment, reserve: 8192))
    #expect(throws: DiskError.self) { try disk.perform(.reserve(segment, upTo: 1 << 60)) }
    #expect(throws: DiskError.self) { try disk.perform(.create(.segment(Offset(2)), reserve: 1 << 60)) }
    #expect(try disk.list() == [DiskFile(name: segment, size: 8192)])
  }

  @Test("A file is replaced atomically, and remains of an interrupted replacement are removed at opening")
  func replacing() throws {
    let temporary = TemporaryDirectory()
    let disk = JournalDisk(directory: try temporary.handle())
    try disk.perform(.replace(.hardState, header: Bytes([1, 2]), body: Bytes([3])))
    try disk.perform(.replace(.hardState, header: Bytes([4]), body: Bytes()))
    let left = temporary.path + "/hard.state.new"
    fclose(fopen(left, "w"))
    fclose(fopen(temporary.path + "/notes.txt", "w"))
    #expect(try disk.list() == [DiskFile(name: .hardState, size: 1)])
    #expect(access(left, F_OK) != 0 && access(temporary.path + "/notes.txt", F_OK) == 0)
    var bytes = ByteBuffer()
    try disk.read(.hardState, at: 0, count: 10, into: &bytes)
    #expect(bytes.freeze().array == [4])
  }
}
