/// Encodes offsets that a shard has assigned, which are bounded. An offset from a client can have any value, so encode
/// it as a plain number instead.
extension Offset: Coded {
  /// No shard assigns a larger offset, so calculations with offsets cannot overflow.
  public static let largestAssigned = Offset(UInt64.max >> 2)
  public static let blanks = [Offset.zero]
  public static let canGrow = false

  public func coded(by c: Coder) -> Offset {
    let offset = Offset(c.number(value))
    c.require(offset <= .largestAssigned, .outOfBounds)
    return offset
  }
}

extension WallTime: Coded {
  public static let blanks = [WallTime(milliseconds: 0)]
  public static let canGrow = false

  public func coded(by c: Coder) -> WallTime { WallTime(milliseconds: c.number(milliseconds)) }
}

extension ShardID: Coded {
  public static let blanks = [ShardID(0)]
  public static let canGrow = false

  public func coded(by c: Coder) -> ShardID {
    let shard = ShardID(c.number(value))
    c.require(shard.index < Cursor.maximumPositions, .outOfBounds)
    return shard
  }
}

extension NodeID: Coded {
  public static let blanks = [NodeID(0)]
  public static let canGrow = false

  public func coded(by c: Coder) -> NodeID { NodeID(c.number(value)) }
}

extension ClusterID: Coded {
  public static let blanks = [ClusterID(0)]
  public static let canGrow = false

  public func coded(by c: Coder) -> ClusterID {
    let number = c.number(value)
    let cluster = number == value ? self : ClusterID(number)
    c.require(cluster.value == number, .outOfBounds)
    return cluster
  }
}

extension Topic: Coded {
  public static let blanks = [Topic(trusting: Bytes("_"))]
  public static let canGrow = false

  public func coded(by c: Coder) -> Topic {
    let name = c.bytes(bytes, atMost: Topic.maximumLength)
    guard let error = Topic.validationError(name.bytes) else { return Topic(trusting: name) }
    c.require(false, .invalid("\(error)"))
    return self
  }
}

extension Filter: Coded {
  public static let blanks = [Filter(Topic.blank)]
  public static let canGrow = false

  public func coded(by c: Coder) -> Filter {
    do throws(TopicError) {
      return try Filter(c.bytes(bytes, atMost: Topic.maximumLength))
    } catch {
      c.require(false, .invalid("\(error)"))
      return self
    }
  }
}

/// Every shard number is below `maximumPositions`, so merging decoded cursors cannot exceed that limit. `seen` is not
/// encoded, because a reader whose cursor is stored cannot start at a cursor from a database.
extension Cursor: Coded {
  public static let blanks = [Cursor(cluster: ClusterID(0))]

  public func coded(by c: Coder) -> Cursor {
    var cursor = Cursor(cluster: c.value(cluster), positions: c.positions(positions))
    cursor.known = c.positions(storedKnown)
    // The stored format has a third list, which has no meaning any more.
    _ = c.positions([])
    return cursor
  }
}

extension Coder {
  /// At most one position for each shard, in ascending order.
  fileprivate func positions(_ positions: [Position]) -> [Position] {
    let positions = list(positions, atMost: Cursor.maximumPositions, blank: Position(.blank, .zero)) {
      Position(value($0.shard), Offset(number($0.offset.value)))
    }
    require(
      zip(positions, positions.dropFirst()).allSatisfy { $0.shard < $1.shard },
      .invalid("cursor positions out of order"))
    return positions
  }
}

/// Fills an associated type that is not needed, such as the commands of a feature without a table.
extension Never: Coded {
  public static var blanks: [Never] { [] }

  public func coded(by c: Coder) -> Never { switch self {} }
}
