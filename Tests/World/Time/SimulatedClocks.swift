internal import Clocks
internal import Core

/// The clocks of a machine, which can be wrong, and the time that its node derives from them for each event loop.
struct SimulatedClocks {
  private static let startTime: Int64 = 1_700_000_000_000
  /// The maximum error of a synchronized system clock, in milliseconds.
  private static let maximumError: Int64 = 500

  /// How much too fast the monotonic clock is, in parts per million.
  var drift: Int64 = 0
  /// How far the system clock is ahead, in milliseconds.
  var error: Int64 = 0
  private var node = NodeClock(system: WallTime(milliseconds: 0), at: .zero)
  /// How far the time is ahead of the monotonic clock on each event loop, in milliseconds. Each shard has its own event loop.
  private var offsets: [Int64]
  /// The brokers whose clocks were available in the last comparison.
  private(set) var comparedBrokers: [Int] = []
  private(set) var nextComparisonAt = Instant.zero

  init(loops: Int) { offsets = [Int64](repeating: 0, count: loops) }

  /// The correct time at which a majority first confirmed the time of this node.
  private(set) var confirmedAt: WallTime?

  var isUsable: Bool { node.isUsable }

  /// The correct time of day.
  static func correctTime(_ now: Instant) -> WallTime { WallTime(milliseconds: startTime + now.nanoseconds / 1_000_000) }

  func monotonic(_ now: Instant) -> Instant { Instant(nanoseconds: now.nanoseconds + now.nanoseconds / 1_000_000 * drift) }

  func time(_ now: Instant, loop: Int) -> WallTime {
    WallTime(milliseconds: monotonic(now).nanoseconds / 1_000_000 + offsets[loop])
  }

  private func system(_ now: Instant) -> WallTime {
    WallTime(
      milliseconds: SimulatedClocks.correctTime(now).milliseconds + error + now.nanoseconds / 1_000_000 * drift / 1_000_000
        % SimulatedClocks.maximumError)
  }

  /// Resets the time, because the process starts.
  mutating func start(at now: Instant) {
    node = NodeClock(system: system(now), at: monotonic(now))
    offsets = offsets.map { _ in node.offset }
    comparedBrokers = []
    confirmedAt = nil
    nextComparisonAt = now
  }

  /// Compares the clocks, as real nodes do once a second and when a link is opened.
  mutating func compare(
    with others: [(index: Int, clocks: SimulatedClocks)], brokers: Int, isBroker: Bool, at now: Instant
  ) {
    let own = monotonic(now)
    let peers = others.map { index, clocks in
      NodeClock.Peer(
        name: "\(index)", clock: NodeClock.offset(of: clocks.system(now), at: own),
        time: clocks.node.isSettled ? NodeClock.offset(of: clocks.node.time(at: clocks.monotonic(now)), at: own) : nil)
    }
    node.compare(system: system(now), at: own, peers: peers, brokers: brokers, isBroker: isBroker)
    for loop in offsets.indices { offsets[loop] = node.offset }
    if node.isSettled, confirmedAt == nil { confirmedAt = SimulatedClocks.correctTime(now) }
    comparedBrokers = others.map(\.index)
    nextComparisonAt = now + .seconds(1)
  }
}

extension SimulatedCluster {
  func compareClocks(of broker: SimulatedBroker) {
    let others = brokers.filter { $0 !== broker && $0.isUp && $0.pausedUntil == nil && !network.isBlocked($0.index, broker.index) }
    broker.clocks.compare(
      with: others.map { ($0.index, $0.clocks) }, brokers: plan.brokers, isBroker: true, at: now)
  }

  func compareClocks(of edge: SimulatedEdge) {
    let others = brokers.filter { $0.isUp && $0.pausedUntil == nil && edge.links[$0.index].number != 0 && !edge.links[$0.index].isBroken }
    edge.clocks.compare(
      with: others.map { ($0.index, $0.clocks) }, brokers: plan.brokers, isBroker: false, at: now)
  }

  /// Makes the system clock of a broker jump, and corrects it later. The clocks of a majority of the brokers stay correct. The clocks of edges
  /// have no such limit, because they have no influence. Returns false if the fault is not possible now.
  func jumpClock(of broker: SimulatedBroker, _ draw: Int) -> Bool {
    let seconds = [2, 20, 900, 3600, 6 * 3600, 24 * 3600, 30 * 24 * 3600][draw % 7]
    let error = Int64(draw / 7 % 2 == 0 ? seconds : -seconds) * 1000
    let edge = edges[draw / 14 % plan.edges]
    edge.clocks.error = -error
    let wrong = brokers.count { $0 !== broker && $0.clocks.error != plan.clocksStartAhead && $0.clocks.error != 0 }
    guard (wrong + 1) * 2 < plan.brokers, plan.clocksStartAhead == 0 else { return false }
    log("the system clock of broker \(broker.index) jumps by \(error / 1000) s")
    broker.clocks.error = error
    queue.add(.clockCorrected, at: now + .seconds([1, 10, 100, 300][draw / 28 % 4]), target: broker.index)
    return true
  }
}
