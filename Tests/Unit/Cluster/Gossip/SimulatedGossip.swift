import Core

@testable import Gossip

/// A simulated network of gossip nodes in one thread. Datagrams are lost and delayed, streams are delayed, and nodes
/// pause, crash and are partitioned, all from one seed.
final class SimulatedGossip {
  struct NetworkConditions {
    var loss = 0.0
    var shortestDelay = TimeSpan.milliseconds(1)
    var longestDelay = TimeSpan.milliseconds(20)
  }

  enum EventKind {
    case tick(node: Int, turn: Int)
    case packet(GossipPacket, from: Int)
    case request(GossipStream, from: Int)
    case reply(Bytes, token: UInt32, to: Int)
    case failure(token: UInt32, to: Int)
  }

  struct Event {
    let at: Instant
    let number: Int
    let kind: EventKind
  }

  struct Host {
    var node: GossipNode
    var isUp = true
    var pausedAt: Instant?
    var isPaused: Bool { pausedAt != nil }
    /// For how long its clock has stood still.
    var pausedTime = TimeSpan.zero
    /// The side of the partition that the node is on.
    var side = 0
    var turn = 0
    /// Packets in the socket buffer of a paused process. The kernel keeps at most `socketCapacity` of them.
    var unread: [EventKind] = []
    var events: [(at: Instant, fact: GossipEvent)] = []
  }

  static let socketCapacity = 128
  static let connectionRefusedDelay = TimeSpan.milliseconds(500)

  var now = Instant.zero
  /// Without this, the nodes use the monotonic clock, as in the papers.
  var stopsClocksInPauses = true
  var network = NetworkConditions()
  var hosts: [Host] = []
  /// Whether nothing gets from the first node to the second, although they are on the same side.
  var isCut: (Int, Int) -> Bool = { _, _ in false }
  var seeds: [GossipAddress] = []
  var random: SeededGenerator
  var largestPacket = 0
  var largestState = 0
  var packets = 0
  /// A hash of everything that was sent and reported, in order.
  private(set) var trace: UInt64 = 0
  private var events: [Event] = []
  private var nextNumber = 0
  private var output = GossipOutput()

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  static func id(_ index: Int) -> NodeID { NodeID(UInt64(1000 + index)) }
  static func address(_ index: Int) -> GossipAddress { GossipAddress(ipv4: 0x0a00_0000 + UInt32(index), port: 7400) }

  static func profile(_ index: Int, boot: UInt64 = 1) -> MemberProfile {
    var profile = MemberProfile(role: index % 5 < 3 ? .broker : .edge, boot: boot, name: "node-\(index)")
    profile.version = "1.0.0"
    profile.clientAddress = "10.0.0.\(index):8080"
    return profile
  }

  func time(of index: Int) -> RunningInstant {
    RunningInstant(nanoseconds: now.nanoseconds - (index < hosts.count ? hosts[index].pausedTime.nanoseconds : 0))
  }

  /// Starts a new node, or restarts an existing one.
  @discardableResult
  func start(_ index: Int? = nil, boot: UInt64 = 1, settings: GossipSettings = GossipSettings()) -> Int {
    let index = index ?? hosts.count
    let node = GossipNode(
      id: Self.id(index), address: Self.address(index), profile: Self.profile(index, boot: boot), settings: settings,
      seed: random.next(), at: time(of: index))
    if index == hosts.count {
      hosts.append(Host(node: node))
    } else {
      hosts[index].node = node
      hosts[index].isUp = true
      hosts[index].unread.removeAll()
    }
    scheduleTick(index)
    return index
  }

  func start(count: Int, settings: GossipSettings = GossipSettings()) {
    seeds = (0..<min(3, count)).map(Self.address)
    for _ in 0..<count { start(settings: settings) }
  }

  /// Starts nodes that already know each other, without the initial traffic.
  func startConverged(count: Int, settings: GossipSettings) {
    start(count: count, settings: settings)
    for index in hosts.indices {
      for other in hosts.indices where other != index {
        let claim = Claim(
          status: .alive, subject: Self.id(other), incarnation: 1, address: Self.address(other))
        hosts[index].node.apply(
          claim, profile: Self.profile(other).encodedWithinLimits(), at: time(of: index), into: &output)
      }
      hosts[index].node.queue = GossipQueue()
      hosts[index].node.nextSequence = UInt32(index) << 16
      output.removeAll()
      scheduleTick(index)
    }
  }

  func stop(_ index: Int) {
    hosts[index].isUp = false
    hosts[index].turn += 1
  }

  func pause(_ index: Int) {
    hosts[index].pausedAt = now
    hosts[index].turn += 1
  }

  /// Continues a paused process. It handles the timer before the unread packets, which is the worse order for the
  /// others.
  func resume(_ index: Int) {
    if let pausedAt = hosts[index].pausedAt.take(), stopsClocksInPauses {
      var clock = RunningClock(at: pausedAt)
      clock.advance(to: now)
      hosts[index].pausedTime.nanoseconds += clock.pausedTime.nanoseconds
    }
    perform(.tick(node: index, turn: hosts[index].turn))
    let unread = hosts[index].unread
    hosts[index].unread.removeAll()
    for happening in unread { perform(happening) }
  }

  func withNode(_ index: Int, _ body: (inout GossipNode, RunningInstant, inout GossipOutput) -> Void) {
    body(&hosts[index].node, time(of: index), &output)
    applyOutput(index)
  }

  /// Runs for `span`, or until `isDone`, which is checked every 100 ms. Returns whether `isDone` was reached.
  @discardableResult
  func run(for span: TimeSpan, until isDone: (SimulatedGossip) -> Bool = { _ in false }) -> Bool {
    let end = now + span
    var nextLook = now
    while let next = events.first, next.at <= end {
      if next.at >= nextLook {
        if isDone(self) { return true }
        nextLook = next.at + .milliseconds(100)
      }
      popFirst()
      now = next.at
      perform(next.kind)
    }
    now = end
    return isDone(self)
  }

  /// Whether each running node knows exactly the running nodes as alive.
  var hasConverged: Bool {
    let up = hosts.indices.filter { hosts[$0].isUp }
    return up.allSatisfy { index in
      hosts[index].node.liveCount == up.count - 1 && hosts[index].node.table.suspectCount == 0
        && up.allSatisfy { $0 == index || hosts[index].node.member(Self.id($0))?.status.isLive == true }
    }
  }

  private func perform(_ happening: EventKind) {
    switch happening {
    case .tick(let index, let turn):
      guard hosts[index].turn == turn, hosts[index].isUp, !hosts[index].isPaused else { return }
      hosts[index].node.tick(at: time(of: index), into: &output)
      applyOutput(index)
    case .packet(let packet, let source):
      guard let index = receiver(packet.to, from: source, happening) else { return }
      hosts[index].node.receive(
        packet: packet.bytes.bytes, from: Self.address(source), at: time(of: index), into: &output)
      applyOutput(index)
    case .request(let stream, let source):
      // TCP needs both directions.
      guard let index = receiver(stream.to, from: source, happening), !isCut(index, source) else {
        schedule(.failure(token: stream.token, to: source), after: Self.connectionRefusedDelay)
        return
      }
      hosts[index].node.receive(
        request: stream.bytes.bytes, from: Self.address(source), at: time(of: index), into: &output)
      if let reply = output.streamReply {
        schedule(.reply(reply, token: stream.token, to: source), after: delay())
      } else {
        schedule(.failure(token: stream.token, to: source), after: delay())
      }
      applyOutput(index)
    case .reply(let bytes, let token, let index):
      guard isRunning(index, happening) else { return }
      hosts[index].node.receive(reply: bytes.bytes, of: token, at: time(of: index), into: &output)
      applyOutput(index)
    case .failure(let token, let index):
      guard isRunning(index, happening) else { return }
      hosts[index].node.streamFailed(token)
      applyOutput(index)
    }
  }

  private func receiver(_ address: GossipAddress, from source: Int, _ happening: EventKind) -> Int? {
    guard let ipv4 = address.ipv4 else { return nil }
    let index = Int(ipv4 - 0x0a00_0000)
    guard hosts.indices.contains(index), hosts[index].side == hosts[source].side else { return nil }
    return !isCut(source, index) && isRunning(index, happening) ? index : nil
  }

  private func isRunning(_ index: Int, _ happening: EventKind) -> Bool {
    guard hosts[index].isUp else { return false }
    guard hosts[index].isPaused else { return true }
    if hosts[index].unread.count < Self.socketCapacity { hosts[index].unread.append(happening) }
    return false
  }

  /// Carries out the actions that a node has requested.
  private func applyOutput(_ index: Int) {
    for packet in output.packets {
      packets += 1
      largestPacket = max(largestPacket, packet.bytes.count)
      packet.bytes.withUnsafeBytes { record(StableHash.of($0, seed: packet.to.low)) }
      let isLost = Double(random.below(1 << 20)) / Double(1 << 20) < network.loss
      if !isLost { schedule(.packet(packet, from: index), after: delay()) }
    }
    for stream in output.streams {
      largestState = max(largestState, stream.bytes.count)
      stream.bytes.withUnsafeBytes { record(StableHash.of($0, seed: stream.to.low)) }
      schedule(.request(stream, from: index), after: delay())
    }
    for fact in output.events {
      hosts[index].events.append((now, fact))
      record(UInt64(index))
    }
    let wantsSeeds = output.needsSeeds
    output.removeAll()
    if wantsSeeds {
      hosts[index].node.join(seeds, at: time(of: index), into: &output)
      applyOutput(index)
    } else {
      scheduleTick(index)
    }
  }

  private func record(_ value: UInt64) {
    var words = (trace, value, UInt64(bitPattern: now.nanoseconds))
    trace = withUnsafeBytes(of: &words) { StableHash.of($0) }
  }

  private func scheduleTick(_ index: Int) {
    hosts[index].turn += 1
    let wait = max(.zero, hosts[index].node.nextTick - time(of: index))
    schedule(.tick(node: index, turn: hosts[index].turn), after: wait)
  }

  private func delay() -> TimeSpan {
    let span = network.longestDelay - network.shortestDelay
    return TimeSpan(nanoseconds: network.shortestDelay.nanoseconds + random.span(below: span).nanoseconds)
  }
}

extension TimeSpan {
  static func - (a: TimeSpan, b: TimeSpan) -> TimeSpan { TimeSpan(nanoseconds: a.nanoseconds - b.nanoseconds) }
}

// A binary heap, ordered by time and then by the order of scheduling.
extension SimulatedGossip {
  private func isBefore(_ a: Int, _ b: Int) -> Bool {
    (events[a].at, events[a].number) < (events[b].at, events[b].number)
  }

  func schedule(_ happening: EventKind, after span: TimeSpan) {
    events.append(Event(at: now + span, number: nextNumber, kind: happening))
    nextNumber += 1
    var child = events.count - 1
    while child > 0, isBefore(child, (child - 1) / 2) {
      events.swapAt(child, (child - 1) / 2)
      child = (child - 1) / 2
    }
  }

  private func popFirst() {
    events.swapAt(0, events.count - 1)
    events.removeLast()
    var parent = 0
    while true {
      var first = parent
      for child in [2 * parent + 1, 2 * parent + 2] where child < events.count && isBefore(child, first) {
        first = child
      }
      guard first != parent else { return }
      events.swapAt(parent, first)
      parent = first
    }
  }
}
