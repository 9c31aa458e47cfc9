package import Core
package import Journal

/// The access to a data directory that write-ahead logs and their replay need. `Disks` has the real implementation. The
/// simulation and the tests have implementations with simulated power cuts.
package protocol WALFiles {
  associatedtype Log: WALFile
  associatedtype ShardDisk: WritableDisk

  /// Lists the existing write-ahead logs and marks.
  func list() throws(DiskError) -> [WALName]
  /// Creates a file of `length` bytes that starts with `start` and is otherwise zero. The file is durable, or does not
  /// exist after an error.
  func create(_ name: WALName, length: Int, start: Bytes) throws(DiskError) -> Log
  func open(_ name: WALName) throws(DiskError) -> Log
  /// Removes the file durably. Does nothing if it does not exist.
  func remove(_ name: WALName) throws(DiskError)
  /// Renames a damaged log durably, so that it is no longer used, and returns the new name.
  func quarantine(_ name: WALName) throws(DiskError) -> String
  /// The shards that have a directory here.
  func shards() throws(DiskError) -> [ShardID]
  /// The directory of a shard. Creates it if necessary.
  func disk(of shard: ShardID) throws(DiskError) -> ShardDisk
}

/// The two files of a writer thread's write-ahead log.
package enum WALName: Hashable, Sendable {
  case log(Int)
  /// See `WALMark`.
  case mark(Int)

  package var thread: Int {
    switch self {
    case .log(let thread), .mark(let thread): thread
    }
  }

  package var text: String {
    switch self {
    case .log(let thread): "group-\(thread).log"
    case .mark(let thread): "group-\(thread).mark"
    }
  }

  package init?(_ text: String) {
    guard text.hasPrefix("group-"), let dot = text.firstIndex(of: "."), let thread = Int(text[..<dot].dropFirst(6)),
      thread >= 0
    else { return nil }
    self = text.hasSuffix(".log") ? .log(thread) : .mark(thread)
    guard self.text == text else { return nil }
  }
}

/// An open write-ahead log, or its mark.
package protocol WALFile {
  func readAll() throws(DiskError) -> Bytes
  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError)
  func sync() throws(DiskError)
}

/// The directory of one shard, as the writer uses it.
package protocol WritableDisk: Disk {
  /// Opens a file, so that its writes and syncs need no new descriptor. Throws only a `shortage`, and leaves other
  /// errors to them.
  func open(_ name: JournalFileName) throws(DiskError)
  /// Throws if a file that is open has lost its name. Writes to it would succeed, and be gone at the next start.
  func requireOpenFiles() throws(DiskError)
  /// Starts writing the file's changed pages to disk, so that a following sync takes less time.
  func startWriteback(_ name: JournalFileName)
  /// Begins a sync that overlaps with those of other files.
  func beginSync(_ name: JournalFileName) throws(DiskError) -> PendingSync
  /// Gives access to memory that the readers of this directory share with its writer, and that is lost when the process
  /// ends.
  func withDelayedWrites<Result: Sendable>(_ body: (inout DelayedWrites) -> Result) -> Result
}

/// The sizes and times of a write-ahead log.
package struct WALSettings: Sendable {
  /// The size of the log. Everything that is logged is written twice in any case, so a larger log only costs space, and
  /// a smaller one makes checkpoints shorter.
  package var length = 16 << 20
  /// Larger rounds go directly to the files, because writing them twice would take longer than syncing the files.
  package var maximumRoundBytes = 1 << 20
  /// Rounds with a single file are logged if they are this small, after this many rounds without a pause of
  /// `markAfter`. For rare writes, the mark and the checkpoint would cost more than the log saves.
  package var smallRoundBytes = 32 << 10
  package var quickRounds = 8
  /// The disk begins to write the logged part of a journal when that has this size.
  package var writebackBytes = 128 << 10
  /// How many files a checkpoint syncs at once.
  package var concurrentSyncs = 32
  /// The mark is updated after this time without work.
  package var markAfter = TimeSpan.milliseconds(100)
  /// A checkpoint is made after this time without a round that benefited from the log.
  package var checkpointAfter = TimeSpan.seconds(1)
  /// A checkpoint is made after this time in any case. A message leaves the log at the second such checkpoint after it.
  package var longestEpoch = TimeSpan.seconds(20)

  package init() {}

  /// The epoch with which a log begins. It is above those of earlier logs, so that an old copy of the file is noticed.
  package static func firstEpoch(at time: WallTime) -> UInt64 {
    (UInt64(clamping: time.milliseconds / 1000) & 0x7fff_ffff) << 8 | 1
  }
}
