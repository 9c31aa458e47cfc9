public import Core
internal import FeatureKit
internal import ShardAPI

/// Identifies a device's will across client identifiers: its owner, and a hash of its topic and payload.
public struct WillIdentity: Coded, Equatable {
  public static let blanks = [Self(owner: .blank, digest: 0)]

  /// The owner is kept apart from the digest. Otherwise a user could craft a will with another user's identity.
  let owner: Owner
  let digest: UInt64

  public func coded(by c: Coder) -> Self { Self(owner: c.value(owner), digest: c.number(digest)) }
}

extension WillIdentity {
  /// Nil for a retained will, because its topic tells whether the device is back.
  public init?(of record: Bytes) {
    let identity = record.withDraft { will in
      WillIdentity(owner: Owner(of: will.key), digest: StableHash.of(will.payload, seed: StableHash.of(will.topic)))
    }
    guard let identity, !record.changesCurrentValue else { return nil }
    self = identity
  }
}

extension Bytes {
  var isDraft: Bool { withDraft { _ in true } ?? false }
  var changesCurrentValue: Bool { withDraft { !$0.flags.isDisjoint(with: [.retain, .clear]) } ?? false }

  /// Nil unless these bytes begin with an unstamped record.
  fileprivate func withDraft<Value>(_ body: (RecordView) -> Value) -> Value? {
    withUnsafeBytes { bytes -> Value? in
      guard RecordView.draftLength(bytes) != nil, let start = bytes.baseAddress else { return nil }
      return body(RecordView(trusting: start))
    }
  }
}

/// The number of connected clients that have the same will, and when they connected.
public struct WillHolders: Coded, Equatable {
  public static let blanks = [Self()]

  private var count: UInt32 = 0
  /// The sum of their connection times. A sum, unlike a maximum, stays exact when a client is subtracted.
  private var times: Int64 = 0

  var isEmpty: Bool { count == 0 }
  /// When the only holder has connected. Nil if there is none, or several.
  var onlyConnection: WallTime? { count == 1 ? WallTime(milliseconds: times) : nil }

  public func coded(by c: Coder) -> Self { Self(count: c.number(count), times: c.number(times)) }

  public mutating func add(_ others: WillHolders) {
    count &+= others.count
    times &+= others.times
  }

  mutating func remove(_ others: WillHolders) {
    count &-= others.count
    times &-= others.times
  }
}

extension WillHolders {
  init(connectedAt time: WallTime) { self.init(count: 1, times: time.milliseconds) }
}

/// An index of a shard's connected sessions by their will. It is derived from the sessions, so snapshots omit it.
struct WillIndex {
  /// By edge too, because the sessions of a dead edge count as connected for some seconds.
  private var table = PagedTable<WillHolders>()

  subscript(will: WillIdentity, at edge: EdgeIdentity) -> WillHolders {
    Self.key(will, edge).withUnsafeBytes { table[$0] } ?? WillHolders()
  }

  mutating func add(_ session: StoredSession) {
    guard let (key, holder) = Self.entry(of: session) else { return }
    let index = key.withUnsafeBytes { table.insert($0, default: WillHolders()).index }
    table[at: index].add(holder)
  }

  mutating func remove(_ session: StoredSession) {
    guard let (key, holder) = Self.entry(of: session), let index = key.withUnsafeBytes({ table.index(of: $0) })
    else { return }
    table[at: index].remove(holder)
    if table[at: index].isEmpty { table.remove(at: index) }
  }

  private static func entry(of session: StoredSession) -> (Bytes, WillHolders)? {
    guard let edge = session.owner, let will = session.will, let identity = WillIdentity(of: will.record)
    else { return nil }
    return (key(identity, edge), WillHolders(connectedAt: will.connectedAt ?? WallTime(milliseconds: 0)))
  }

  private static func key(_ will: WillIdentity, _ edge: EdgeIdentity) -> Bytes {
    var key = ByteBuffer(capacity: 16 + will.owner.bytes.count)
    key.append(littleEndian: will.digest)
    key.append(littleEndian: edge.value)
    key.append(will.owner.bytes)
    return key.freeze()
  }
}
