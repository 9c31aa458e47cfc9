internal import Core
public import ShardAPI

/// One push from a shard to several event loops of the same edge node. Each record crosses the link only once, with a
/// list of the event loops that get it.
public struct SharedPush: Sendable {
  /// Event loops that get the same records.
  struct Share: Sendable {
    var loops: [EdgeLoopID]
    /// Positions in the bytes of all records, ascending.
    var ranges: [Range<Int>]
  }

  /// The size of the records in one part. It leaves room in a frame for the ranges, even if each of 256 event loops
  /// wants every second record.
  public static let partBytes = 1 << 20

  /// The records of all loops.
  private(set) var whole: FeedPush
  let isUnstored: Bool
  private(set) var shares: [Share] = []

  /// Combines the pushes that a shard has made in one step. There must be at least one. They differ only in their
  /// pieces, and a record that appears in several pushes has the same address in each. So no record is compared or
  /// copied.
  public init(_ pushes: [(loop: EdgeLoopID, push: FeedPush)], isUnstored: Bool) {
    self.isUnstored = isUnstored
    whole = pushes[0].push
    whole.pieces = []
    var pieces: [(bytes: Bytes, share: Int)] = []
    var previous: [Bytes]?
    for (loop, push) in pushes {
      if previous?.elementsEqual(push.pieces, by: { $0.addresses == $1.addresses }) == true {
        shares[shares.count - 1].loops.append(loop)
        continue
      }
      for piece in push.pieces { pieces.append((piece, shares.count)) }
      shares.append(Share(loops: [loop], ranges: []))
      previous = push.pieces
    }
    // Unstored records have no offsets, but those of one step lie in one buffer.
    let order = pieces.map {
      isUnstored ? UInt64($0.bytes.addresses.lowerBound) : RecordView(trusting: $0.bytes.readPointer).offset.value
    }
    // The memory from which the last bytes of `whole` come, and the size of all.
    var covered = 0..<0
    var size = 0
    for index in order.indices.sorted(by: { order[$0] < order[$1] }) {
      let (piece, share) = pieces[index]
      let addresses = piece.addresses
      let known = covered.contains(addresses.lowerBound) ? covered.upperBound - addresses.lowerBound : 0
      shares[share].ranges.append(size - known..<size - known + piece.count)
      guard known < piece.count else { continue }
      whole.pieces.append(piece.slice(known..<piece.count))
      size += piece.count - known
      covered = addresses
    }
  }

  fileprivate init(whole: FeedPush, isUnstored: Bool, shares: [Share]) {
    self.whole = whole
    self.isUnstored = isUnstored
    self.shares = shares
  }

  /// See `FeedPush.parts`. Unstored messages come from one batch, which fits into a frame.
  public func parts(ofAtMost limit: Int = SharedPush.partBytes) -> [SharedPush] {
    guard !isUnstored, case let parts = whole.parts(ofAtMost: limit), parts.count > 1 else { return [self] }
    var end = 0
    return parts.map { part in
      let start = end
      end += part.pieces.reduce(0) { $0 + $1.count }
      let within = shares.map { share in
        let ranges = share.ranges.lazy.map { [end] in $0.clamped(to: start..<end) }.filter { !$0.isEmpty }
        return Share(loops: share.loops, ranges: ranges.map { ($0.lowerBound - start)..<($0.upperBound - start) })
      }
      return SharedPush(whole: part, isUnstored: false, shares: within)
    }
  }

  /// Passes each loop its own push. All share the memory in which the records have arrived.
  public func forEach(_ body: (EdgeLoopID, ShardReply) -> Void) {
    let records = whole.pieces.count == 1 ? whole.pieces[0] : Bytes(joining: whole.pieces)
    for share in shares {
      var push = whole
      push.pieces = share.ranges.map(records.slice)
      for loop in share.loops { body(loop, isUnstored ? .unstored(push) : .push(push)) }
    }
  }

  /// The push with the records of all loops.
  public var reply: ShardReply { isUnstored ? .unstored(whole) : .push(whole) }
}

extension Bytes {
  fileprivate var addresses: Range<Int> { Int(bitPattern: readPointer)..<Int(bitPattern: readPointer) + count }
}

// u32 count of shares, then for each: u32 count, u32 loop each; u32 count, u32 start and u32 length each
// the `ShardReply` with all records

extension SharedPush {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    try buffer.append(count: shares.count, atMost: WireLimits.elements)
    for share in shares {
      try buffer.append(count: share.loops.count, atMost: WireLimits.elements)
      for loop in share.loops { buffer.append(littleEndian: loop.value) }
      try buffer.append(count: share.ranges.count, atMost: WireLimits.elements)
      for range in share.ranges {
        try buffer.append(count: range.lowerBound, atMost: WireLimits.frame)
        try buffer.append(count: range.count, atMost: WireLimits.frame)
      }
    }
    try reply.encode(into: &buffer)
  }

  /// An event loop trusts that each piece consists of whole records, and that none comes twice.
  fileprivate func validateRanges() throws(WireError) {
    var boundaries = [0]
    for piece in whole.pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          boundaries.append(boundaries[boundaries.count - 1] + record.length)
        }
      }
    }
    func isBoundary(_ position: Int) -> Bool {
      let index = boundaries.lowerBound { $0 < position }
      return index < boundaries.count && boundaries[index] == position
    }
    for share in shares {
      var end = 0
      for range in share.ranges {
        guard range.lowerBound >= end, !range.isEmpty, isBoundary(range.lowerBound), isBoundary(range.upperBound) else {
          throw .contradiction
        }
        end = range.upperBound
      }
    }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func sharedPush(of shard: ShardID, in payload: Bytes) throws(WireError) -> SharedPush {
    var shares: [SharedPush.Share] = []
    for _ in 0..<(try count(atMost: WireLimits.elements, size: 8)) {
      var share = SharedPush.Share(loops: [], ranges: [])
      for _ in 0..<(try count(atMost: WireLimits.elements, size: 4)) { share.loops.append(try edge()) }
      for _ in 0..<(try count(atMost: WireLimits.elements, size: 8)) {
        let start = Int(try u32())
        let length = Int(try u32())
        share.ranges.append(start..<start + length)
      }
      shares.append(share)
    }
    let shared: SharedPush
    switch try reply(of: shard, in: payload) {
    case .push(let push): shared = SharedPush(whole: push, isUnstored: false, shares: shares)
    case .unstored(let push): shared = SharedPush(whole: push, isUnstored: true, shares: shares)
    default: throw .contradiction
    }
    try shared.validateRanges()
    return shared
  }
}
