public import Core

/// An instruction to a broker about one shard.
public enum PlacementOrder: Hashable, Sendable {
  /// Sent by the placement controller to the shard's leader.
  case step(PlacementStep)
  /// Sent to the shard's leader: this node holds a replica but is not a member.
  case dismiss(NodeID)
  /// Sent to a node that is no longer a member: it can delete its replica, because nothing will request it again. The
  /// sender is the shard's leader of this term, whose log ends at `last`.
  case deleteReplica(term: UInt64, last: Offset)
}

// An order is u8 kind and its fields, little-endian. The shard is sent separately.

extension PlacementOrder {
  private enum Kind: UInt8 {
    case addLearner = 1
    case promote = 2
    case transferLeadership = 3
    case remove = 4
    case dismiss = 5
    case deleteReplica = 6
  }

  public func encode(into buffer: inout ByteBuffer) {
    switch self {
    case .step(.addLearner(_, let node)): buffer.append(Kind.addLearner.rawValue, node)
    case .step(.promote(_, let node)): buffer.append(Kind.promote.rawValue, node)
    case .step(.transferLeadership(_, let node)): buffer.append(Kind.transferLeadership.rawValue, node)
    case .step(.remove(_, let node)): buffer.append(Kind.remove.rawValue, node)
    case .dismiss(let node): buffer.append(Kind.dismiss.rawValue, node)
    case .deleteReplica(let term, let last):
      buffer.append(Kind.deleteReplica.rawValue)
      buffer.append(littleEndian: term)
      buffer.append(littleEndian: last.value)
    }
  }

  /// Decodes a complete order, or throws.
  public init(decoding bytes: RawSpan, of shard: ShardID) throws(PlacementDecodingError) {
    var reader = FieldReader<PlacementDecodingError>(bytes)
    let number = try reader.u8()
    guard let kind = Kind(rawValue: number) else { throw .unknownKind(number) }
    switch kind {
    case .addLearner: self = .step(.addLearner(shard, try reader.node()))
    case .promote: self = .step(.promote(shard, try reader.node()))
    case .transferLeadership: self = .step(.transferLeadership(shard, to: try reader.node()))
    case .remove: self = .step(.remove(shard, try reader.node()))
    case .dismiss: self = .dismiss(try reader.node())
    case .deleteReplica: self = .deleteReplica(term: try reader.u64(), last: Offset(try reader.u64()))
    }
    guard reader.isAtEnd else { throw .trailingBytes }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ kind: UInt8, _ node: NodeID) {
    append(kind)
    append(littleEndian: node.value)
  }
}
