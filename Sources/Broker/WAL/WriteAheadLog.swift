internal import Core
internal import Journal

/// A redo log that the journals of one writer thread share. One sync of the log makes the writes to many files durable.
///
/// ```
/// begin ─▶ add write … ─▶ commit: one write, one sync ─▶ files, unsynced ─▶ … ─▶ files synced ─▶ reset
/// ```
///
/// A *round* is a group of writes that share one sync. They reach the files only after they are durable in the log. If
/// a crash interrupts a write to a file, the replay at the next start repeats it completely.
final class WriteAheadLog<File: WALFile> {
  private let file: File
  /// A small file that shows that the log exists and how far it is durable.
  private let mark: File
  private let length: Int
  /// Increases with each reset, so that older rounds in the file are ignored.
  private var epoch: UInt64
  /// The position of the next round in `file`.
  private var position = WALFormat.roundsBegin
  /// Up to this position, the file can contain rounds of earlier epochs.
  private var previousEnd = WALFormat.roundsBegin
  /// The number of durable rounds in this epoch.
  private var rounds: UInt64 = 0
  private var buffer = RoundBuffer()
  /// Whether the log has more durable rounds than the mark records.
  private(set) var isMarkStale = false

  private init(file: File, mark: File, length: Int, epoch: UInt64) {
    self.file = file
    self.mark = mark
    self.length = length
    self.epoch = epoch
  }

  /// Creates an empty log. The mark is created last, because it means that the log exists.
  static func create<Files: WALFiles>(
    in files: Files, thread: Int, length: Int, epoch: UInt64
  ) throws(DiskError) -> WriteAheadLog where Files.Log == File {
    let file = try files.create(
      .log(thread), length: length, start: WALFormat.initialContents(epoch: epoch, length: length))
    let start = WALFormat.duplicated(WALMark(epoch: epoch, round: 0).encoded)
    let mark = try files.create(.mark(thread), length: WALMark.fileSize, start: start)
    return WriteAheadLog(file: file, mark: mark, length: length, epoch: epoch)
  }

  /// Whether the file contains messages, even those that no replay needs.
  var containsMessages: Bool { max(position, previousEnd) > WALFormat.roundsBegin }

  func fits(sectors: Int) -> Bool { length - position >= sectors * WALFormat.sector }

  /// Starts a round of `sectors` sectors with writes of these shards.
  func begin(sectors: Int, shards: ShardSet) {
    precondition(fits(sectors: sectors), "the round does not fit into the log")
    buffer.begin(SectorHeader(index: 0, count: sectors, epoch: epoch, round: rounds + 1, shards: shards), at: position)
  }

  func add(_ write: FileWrite, of shard: ShardID) { LoggedWrite.append(write, of: shard, to: &buffer) }

  /// Makes the round durable. After an error, the log must not be used again.
  func commit() throws(DiskError) {
    buffer.finish()
    try buffer.withUnsafeBytes { bytes throws(DiskError) in try file.write(bytes, at: position) }
    try file.sync()
    position += buffer.count
    rounds += 1
    isMarkStale = true
  }

  /// Records in the mark how far the log is durable. After an error, the log must not be used again.
  func writeMark() throws(DiskError) {
    try Self.writeTwice(WALMark(epoch: epoch, round: rounds).encoded, to: mark)
    isMarkStale = false
  }

  /// Empties the log durably. All its writes must be durable in the files. After an error, the log must not be used
  /// again.
  func reset(clearing: Bool) throws(DiskError) {
    epoch += 1
    try Self.writeTwice(WALFormat.header(epoch: epoch, length: length), to: file)
    if clearing { try clearPreviousEpoch() }
    previousEnd = clearing ? position : max(previousEnd, position)
    position = WALFormat.roundsBegin
    rounds = 0
    isMarkStale = false
  }

  /// Overwrites the remains of the epoch before the one that has just ended, so that deleted messages do not survive in
  /// this file. Under load, each epoch fills the whole log and nothing remains.
  private func clearPreviousEpoch() throws(DiskError) {
    guard previousEnd > position else { return }
    let page = 4096
    let chunk = 256 << 10
    let zeroes = Bytes([UInt8](repeating: 0, count: min(chunk, previousEnd)))
    try zeroes.withUnsafeBytes { bytes throws(DiskError) in
      for start in stride(from: position / page * page, to: previousEnd, by: chunk) {
        try file.write(UnsafeRawBufferPointer(rebasing: bytes.prefix(previousEnd - start)), at: start)
      }
    }
    try file.sync()
  }

  /// Writes both copies of a header. One readable copy is enough.
  private static func writeTwice(_ sector: Bytes, to file: File) throws(DiskError) {
    for position in WALFormat.headerPositions {
      try sector.withUnsafeBytes { bytes throws(DiskError) in try file.write(bytes, at: position) }
    }
    try file.sync()
  }
}
