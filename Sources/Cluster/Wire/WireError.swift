public import Core
public import Raft

/// Why bytes from another node are invalid, or why a message cannot be encoded. A refused message has no effect. If it
/// was received, the link must end, because the data after it cannot be trusted.
public enum WireError: FieldReaderError, Hashable, Sendable {
  case truncated
  case trailingBytes
  /// A frame or a field is too long.
  case tooLong
  /// There are more elements than one message may have, or than its bytes can contain.
  case tooMany
  /// The sender is a newer node, or not a Tidings node.
  case unknownVersion(UInt8)
  case notTidings
  /// A kind of message that only newer releases know.
  case unknownKind(UInt8)
  case unknownLane(UInt8)
  /// An unknown kind of part within a message.
  case unknownPart(UInt8)
  case notBoolean(UInt8)
  /// A shard, an offset or a number that no cluster reaches.
  case outOfBounds
  case malformedTopic
  /// A field is not valid. The text says why.
  case invalid(String)
  /// The bytes are not a sequence of complete, undamaged records.
  case damagedRecords
  /// Parts of the message contradict each other.
  case contradiction
  case raft(RaftMessageError)
}

extension WireError {
  init(_ error: CodingError) {
    self =
      switch error {
      case .truncated: .truncated
      case .trailingBytes: .trailingBytes
      case .unknownKind(let kind): .unknownPart(kind)
      case .tooLong: .tooLong
      case .tooMany: .tooMany
      case .outOfBounds: .outOfBounds
      case .invalid(let reason): .invalid(reason)
      }
  }
}
