public import Core

/// The reason why a message from another replica is rejected. A rejected message has no effect.
public enum RaftMessageError: FieldReaderError, Hashable, Sendable {
  case truncated
  case trailingBytes
  case tooLong
  case unknownVersion(UInt8)
  case unknownKind(UInt8)
  /// A Boolean that is neither 0 nor 1.
  case notBoolean(UInt8)
  /// A term, an offset, a time or a position in a snapshot that no group can reach.
  case outOfBounds
  /// The bytes are not a sequence of complete, undamaged entries.
  case damagedEntries
  case malformedMembership
  /// Fields that contradict each other, for example more durable than received entries.
  case contradiction
}

/// Limits for messages from other replicas.
public enum RaftLimits {
  /// The maximum term and offset: enough for a million a second for a hundred thousand years, and adding 1 cannot
  /// overflow.
  public static let maximumNumber: UInt64 = 1 << 62
  /// The times of entries in milliseconds: millions of years in both directions, and the difference of two cannot
  /// overflow.
  public static let times: ClosedRange<Int64> = -(1 << 60)...(1 << 60)
  /// The maximum size of the entries in one append. A single entry of the maximum size fits.
  public static let entriesBytes = RecordView.maximumLength
  /// The maximum size of one chunk of a snapshot.
  public static let chunkBytes = 16 << 20
  /// The maximum size of a snapshot.
  public static let snapshotBytes = 1 << 44
}
