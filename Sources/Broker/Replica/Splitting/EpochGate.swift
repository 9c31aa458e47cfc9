internal import Core
internal import Shard
internal import ShardAPI

/// Holds the requests that arrive during a split, and sends the new map to edges that still use the old one. See `Epoch`.
struct EpochGate {
  /// How long requests are held for a split. This is shorter than a router's retry timeout, so the routers' limits also
  /// bound the number of held requests.
  private static let longestHold = TimeSpan.seconds(2)

  private let store: ReplicaStore
  private(set) var current = Epoch.first
  /// The requests that wait for the split. Refusing them would leave a router unsure about its other publishes in
  /// flight.
  private var held: [ShardRequest] = []
  private var holdsSince: Instant?
  /// The edges that have got the map since the last tick. For lookups only.
  private var informed: Set<EdgeLoopID> = []

  init(_ store: ReplicaStore) { self.store = store }

  var isHolding: Bool { !held.isEmpty }

  /// Whether a request of this epoch can run now: the epoch is current, and no split is waiting to be applied.
  func admits(_ epoch: Epoch) -> Bool { epoch == current && !store.hasUnappliedSplit }

  mutating func hold(_ request: ShardRequest) { held.append(request) }

  /// Returns the held requests in order, unless they must go on waiting.
  mutating func release(isLeader: Bool, at now: Instant) -> [ShardRequest] {
    holdsSince = store.hasUnappliedSplit && isLeader ? holdsSince ?? now : nil
    if let holdsSince, now - holdsSince < Self.longestHold { return [] }
    return exchange(&held, with: [])
  }

  mutating func removeEdge(_ edge: EdgeLoopID) { held.removeAll { $0.edge == edge } }

  /// Moves to the epoch of the committed state. Returns whether the epoch has changed.
  mutating func advance() -> Bool {
    let next = Epoch(of: store.shard, in: newestMap, applied: store.committed)
    guard next != current else { return false }
    current = next
    holdsSince = nil
    informed = []
    return true
  }

  /// The reply that ends all earlier epochs.
  var notice: ShardReply { .epochEnded(store.shard, Epoch.End(before: current, newestMap)) }

  /// Sends the map at most once in a tick, because an edge can have thousands of outdated requests in transit.
  mutating func inform(_ edge: EdgeLoopID, into output: inout ReplicaOutput) {
    if informed.insert(edge).inserted { output.replies.append(AddressedReply(edge: edge, reply: notice)) }
  }

  mutating func tick() { if !informed.isEmpty { informed = [] } }

  /// A snapshot can contain a split that the node has not heard of.
  private var newestMap: ShardMap {
    if let own = store.state.half?.map, own.count > store.map.count { own } else { store.map }
  }
}
