public import Core

/// One file of a continuous backup: the log entries that all shards have committed in about a second.
///
/// ```
/// u8 version, u64 cluster, u64 writer, i64 time, u32 checksum of the previous file, u8 has a checkpoint
/// checkpoint:     u64 start, u16 length and name, u16 count, then u64 offset and u32 checksum for each shard
/// for each run:   u16 shard, u32 length, entries
/// u32 CRC-32C of all this and of the file's number
/// ```
///
/// The header is small, because a quiet cluster has one short message in each file.
public struct LogFile: Sendable, Equatable {
  /// The last entry that the backup has of a shard.
  public struct Head: Sendable, Equatable {
    var offset: Offset
    /// 0 if the backup has not seen the entry.
    var checksum: UInt32 = 0
  }

  /// All that a command needs to continue after this file, so that it need not read the older ones.
  struct Checkpoint: Equatable {
    /// The number of the chain's first file.
    var start: UInt64
    var clusterName: String
    var heads: [Head]
  }

  /// Consecutive entries of one shard.
  struct Run: Equatable {
    var shard: ShardID
    var entries: Bytes
  }

  public static let prefix = "log-"
  private static let version: UInt8 = 1

  public var number: UInt64
  public var cluster: ClusterID
  /// A random number of the command that wrote the file. It tells two commands apart.
  public var writer: UInt64
  /// This file and the earlier ones have everything that was acknowledged before this time, by the cluster's clock.
  public var time: WallTime
  var previous: UInt32
  var checkpoint: Checkpoint?
  /// Ordered by shard, so a split comes before the entries of its child.
  var runs: [Run] = []
  /// Set by `encode` and by decoding.
  private(set) var checksum: UInt32 = 0

  /// Whether a hole or another cluster lies before this file.
  public var startsChain: Bool { checkpoint?.start == number }

  public static func name(_ number: UInt64) -> String { prefix + number.padded }

  public static func number(in name: String) -> UInt64? {
    UInt64(name.dropFirst(prefix.count)).flatMap { Self.name($0) == name && $0 < 1 << 39 ? $0 : nil }
  }

  public mutating func encode() -> Bytes {
    var buffer = ByteBuffer()
    buffer.append(Self.version)
    buffer.append(littleEndian: cluster.value)
    buffer.append(littleEndian: writer)
    buffer.append(littleEndian: time.milliseconds)
    buffer.append(littleEndian: previous)
    buffer.append(UInt8(checkpoint == nil ? 0 : 1))
    if let checkpoint {
      buffer.append(littleEndian: checkpoint.start)
      buffer.append(littleEndian: UInt16(checkpoint.clusterName.utf8.count))
      buffer.append(text: checkpoint.clusterName)
      buffer.append(littleEndian: UInt16(checkpoint.heads.count))
      for head in checkpoint.heads {
        buffer.append(littleEndian: head.offset.value)
        buffer.append(littleEndian: head.checksum)
      }
    }
    for run in runs {
      buffer.append(littleEndian: run.shard.value)
      buffer.append(littleEndian: UInt32(run.entries.count))
      buffer.append(run.entries)
    }
    checksum = CRC32C.of(buffer.bytes, continuing: UInt32(truncatingIfNeeded: number))
    buffer.append(littleEndian: checksum)
    return buffer.freeze()
  }
}

extension LogFile {
  private enum Defect: FieldReaderError {
    case truncated, invalid, newer
  }

  /// Checks the file and each of its entries.
  public init(_ number: UInt64, decoding bytes: Bytes) throws(RestoreError) {
    do throws(Defect) { try self.init(number, reading: bytes) } catch {
      let defect = error == .newer ? "needs a newer release" : "is damaged"
      throw RestoreError("the file '\(Self.name(number))' \(defect)")
    }
  }

  private init(_ number: UInt64, reading bytes: Bytes) throws(Defect) {
    let content = bytes.slice(0..<max(0, bytes.count - 4))
    var trailer = FieldReader<Defect>(bytes.bytes)
    _ = try trailer.skip(content.count)
    checksum = try trailer.u32()
    guard checksum == CRC32C.of(content.bytes, continuing: UInt32(truncatingIfNeeded: number)) else { throw .invalid }
    var reader = FieldReader<Defect>(content.bytes)
    guard try reader.u8() == Self.version else { throw .newer }
    self.number = number
    cluster = ClusterID(try reader.u64())
    writer = try reader.u64()
    time = WallTime(milliseconds: try reader.i64())
    previous = try reader.u32()
    if try reader.u8() != 0 {
      let start = try reader.u64()
      let nameLength = Int(try reader.u16())
      var found = Checkpoint(start: start, clusterName: content.slice(try reader.skip(nameLength)).text, heads: [])
      for _ in 0..<(try reader.u16()) {
        found.heads.append(Head(offset: Offset(try reader.u64()), checksum: try reader.u32()))
      }
      guard !found.heads.isEmpty else { throw .invalid }
      checkpoint = found
    }
    while !reader.isAtEnd {
      let shard = try reader.shard()
      let length = Int(try reader.u32())
      let entries = content.slice(try reader.skip(length))
      guard entries.hasOnlyValidEntries else { throw .invalid }
      runs.append(Run(shard: shard, entries: entries))
    }
  }
}

/// The end of a series of log files without a hole: what the next file must continue.
public struct LogChain: Sendable, Equatable {
  public private(set) var cluster: ClusterID
  public private(set) var clusterName: String
  /// The numbers of the first file, and of the next one.
  public private(set) var start, next: UInt64
  /// See `LogFile.time`.
  public private(set) var time: WallTime
  private(set) var checksum: UInt32
  private(set) var heads: [LogFile.Head]

  /// Nil unless the file has a checkpoint.
  public init?(after file: LogFile) {
    guard let checkpoint = file.checkpoint else { return nil }
    (cluster, clusterName, heads) = (file.cluster, checkpoint.clusterName, checkpoint.heads)
    (start, next, time, checksum) = (checkpoint.start, file.number + 1, file.time, file.checksum)
  }

  /// Nil if the file neither continues this chain nor has a checkpoint.
  public func appending(_ file: LogFile) -> LogChain? {
    if let chain = LogChain(after: file) { return chain }
    guard file.number == next, file.previous == checksum, file.cluster == cluster else { return nil }
    var chain = self
    (chain.next, chain.time, chain.checksum) = (next + 1, file.time, file.checksum)
    for run in file.runs {
      guard run.shard.index < heads.count else { return nil }
      run.entries.forEachEntry { chain.heads[run.shard.index] = LogFile.Head(offset: $0.offset, checksum: $0.checksum) }
    }
    return chain
  }
}

extension Bytes {
  var hasOnlyValidEntries: Bool {
    withUnsafeBytes { memory in
      var position = 0
      while case .valid(let length) = RecordView.check(UnsafeRawBufferPointer(rebasing: memory[position...])) {
        position += length
      }
      return position == count
    }
  }

  /// The entries must have been checked.
  func forEachEntry<Failure>(_ body: (RecordView) throws(Failure) -> Void) throws(Failure) {
    try withUnsafeBytes { memory throws(Failure) in
      for entry in RecordSequence(trusting: memory) { try body(entry) }
    }
  }
}

extension UInt64 {
  /// With leading zeros, so that a store lists the names in the order of their numbers.
  var padded: String { String(repeating: "0", count: Swift.max(0, 12 - String(self).count)) + String(self) }
}
