public import Core

/// Records that a replica has diverged: its shard has a leader that lacks entries which are committed here.
///
/// It is stored in the file `diverged` next to the log. While this file exists, the replica does not take part in its
/// shard, and nothing in its log is changed. Only a reset of the log deletes the file, and only after an operator has
/// accepted the version of the cluster (`acceptsClusterVersion`).
public struct Divergence: Hashable, Sendable {
  /// The first entry that is known to differ, or 0 if the file cannot be read.
  public var offset: Offset
  /// The leader with the other version, and its term.
  public var leader: NodeID
  public var term: UInt64
  /// Whether the operator accepts the version of the cluster. This version may then be deleted and copied from the
  /// others.
  public var acceptsClusterVersion = false

  public init(offset: Offset, leader: NodeID, term: UInt64) {
    self.offset = offset
    self.leader = leader
    self.term = term
  }

  func encoded() -> Bytes {
    var buffer = ByteBuffer(capacity: ChecksummedFile.headerSize + 32)
    ChecksummedFile.begin("TIDEDIVG", into: &buffer)
    for value in [offset.value, leader.value, term, acceptsClusterVersion ? 1 : 0] {
      buffer.append(littleEndian: value)
    }
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  /// Reads the content of the file. If it is damaged, the result has no details, but the replica still counts as
  /// diverged.
  init(file bytes: UnsafeRawBufferPointer) {
    guard let body = ChecksummedFile.open("TIDEDIVG", bytes), body.count == 32 else {
      self.init(offset: .zero, leader: NodeID(0), term: 0)
      return
    }
    self.init(offset: Offset(body.number(0)), leader: NodeID(body.number(8)), term: body.number(16))
    acceptsClusterVersion = body.number(24) == 1
  }

  /// Reads the divergence from the directory of a shard. Returns nil if its replica has not diverged. Changes nothing.
  public static func find(in disk: inout some Disk & ~Copyable) throws(DiskError) -> Divergence? {
    guard let file = try disk.list().first(where: { $0.name == .divergence }) else { return nil }
    var buffer = ByteBuffer(capacity: file.size)
    try disk.read(.divergence, at: 0, count: file.size, into: &buffer)
    return buffer.withUnsafeBytes { Divergence(file: $0) }
  }

  /// Accepts the version of the cluster, durably. The replica starts to copy it when the journal is opened next.
  ///
  /// Returns false and changes nothing if the replica has not diverged.
  public static func acceptClusterVersion(in disk: inout some Disk & ~Copyable) throws(DiskError) -> Bool {
    guard var found = try find(in: &disk) else { return false }
    found.acceptsClusterVersion = true
    try disk.perform(.replace(.divergence, header: found.encoded(), body: Bytes()))
    return true
  }
}

extension JournalLog {
  /// The offset up to which the disk proves that entries were committed. No leader may truncate them.
  public var provenCommitted: Offset {
    max(committed, snapshots.last?.offset ?? .zero, damagedSnapshots.max() ?? .zero)
  }

  /// Saves that the replica has diverged. This is allowed for a damaged journal, too, because nothing else is changed.
  public mutating func saveDivergence(_ divergence: Divergence, into output: inout JournalOutput) {
    precondition(failure == nil && !isResetting, "the journal has failed or is being reset")
    self.divergence = divergence
    emit(.divergence, [.replace(.divergence, header: divergence.encoded(), body: Bytes())], into: &output)
  }
}
