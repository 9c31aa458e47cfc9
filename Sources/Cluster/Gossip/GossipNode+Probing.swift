internal import Core

/// The probe in progress. There is at most one.
struct Probe: Sendable {
  let target: NodeID
  let sequence: UInt32
  /// When to send indirect probes.
  var indirectProbesAt: RunningInstant
  var hasSentIndirectProbes = false
  /// When the probe ends. A target that has not answered by then becomes suspect.
  var endsAt: RunningInstant
  var isAnswered = false
  var nacksExpected = 0
  var nacks: [NodeID] = []

  var nextActionAt: RunningInstant { isAnswered || hasSentIndirectProbes ? endsAt : indirectProbesAt }
}

/// A ping that this node sends on behalf of another member.
struct PingRelay: Sendable {
  let sequence: UInt32
  let requester: GossipAddress
  let requesterSequence: UInt32
  let target: NodeID
  /// When to send a `nack` to the requester; nil after it was sent.
  var nackAt: RunningInstant?
  let endsAt: RunningInstant

  var nextActionAt: RunningInstant { nackAt ?? endsAt }
}

extension GossipNode {
  /// A helper sends its `nack` after this many tenths of the ping timeout, so that it arrives before the probe ends.
  private static let nackDelayTenths = 8

  mutating func tickProbe(at now: RunningInstant, into output: inout GossipOutput) {
    if let current = probe {
      if now >= current.endsAt {
        finishProbe(current, at: now, into: &output)
      } else if now >= current.indirectProbesAt, !current.isAnswered, !current.hasSentIndirectProbes {
        sendIndirectProbes(at: now, into: &output)
      }
    }
    if probe == nil, now >= nextProbeAt { beginProbe(at: now, into: &output) }
  }

  private mutating func beginProbe(at now: RunningInstant, into output: inout GossipOutput) {
    guard let target = nextProbeTarget(), let entry = table[target] else {
      nextProbeAt = now + settings.period
      return
    }
    let sequence = newSequence()
    probe = Probe(
      target: target, sequence: sequence, indirectProbesAt: now + settings.pingTimeout * health.multiplier,
      endsAt: now + settings.period * health.multiplier)
    counters.probes += 1
    send(.ping(sequence: sequence, target: target), to: entry.member.address, about: target, into: &output)
  }

  /// Returns every live member once, in random order, then starts again in a new order.
  private mutating func nextProbeTarget() -> NodeID? {
    for _ in 0..<2 {
      while probePosition < probeOrder.count {
        let candidate = probeOrder[probePosition]
        probePosition += 1
        if table[candidate]?.member.status.isLive == true { return candidate }
      }
      probeOrder.removeAll(keepingCapacity: true)
      for entry in table.entries where entry.member.status.isLive { probeOrder.append(entry.member.id) }
      for last in stride(from: probeOrder.count - 1, to: 0, by: -1) { probeOrder.swapAt(last, random.below(last + 1)) }
      probePosition = 0
    }
    return nil
  }

  /// Inserts the member at a random position, so that nodes that join together are not probed together.
  mutating func insertIntoProbeOrder(_ id: NodeID) {
    let position = random.below(probeOrder.count + 1)
    probeOrder.insert(id, at: position)
    if position < probePosition { probePosition += 1 }
  }

  private mutating func sendIndirectProbes(at now: RunningInstant, into output: inout GossipOutput) {
    guard var current = probe, let target = table[current.target]?.member else { return }
    current.hasSentIndirectProbes = true
    let helpers = pickLiveMembers(settings.indirectProbes, except: current.target)
    current.nacksExpected = settings.usesLifeguard ? helpers.count : 0
    for helper in helpers {
      let request = GossipMessage.pingRequest(sequence: current.sequence, target: target.id, address: target.address)
      send(request, to: table[helper].member.address, about: nil, into: &output)
    }
    probe = current
    pingOverStream(target, sequence: current.sequence, until: current.endsAt, into: &output)
  }

  private mutating func finishProbe(_ finished: Probe, at now: RunningInstant, into output: inout GossipOutput) {
    probe = nil
    // A probe that ends a little late does not delay the following ones. After a long delay the schedule starts again.
    nextProbeAt = now - finished.endsAt > settings.period ? now : finished.endsAt
    guard !finished.isAnswered, let entry = table[finished.target], entry.member.status.isLive else { return }
    counters.probesFailed += 1
    let missed = finished.nacksExpected - finished.nacks.count
    health.probeFailed(nacksMissed: missed, nacksExpected: finished.nacksExpected)
    let claim = Claim(
      status: .suspect, subject: finished.target, incarnation: entry.member.incarnation, reporter: id)
    apply(claim, profile: Bytes(), at: now, into: &output)
  }

  mutating func receiveAck(
    _ sequence: UInt32, overStream byStream: Bool, at now: RunningInstant, into output: inout GossipOutput
  ) {
    if var current = probe, current.sequence == sequence {
      guard !current.isAnswered else { return }
      current.isAnswered = true
      probe = current
      health.probeSucceeded()
      if byStream { counters.streamAcks += 1 }
    } else if let index = relays.firstIndex(where: { $0.sequence == sequence }) {
      let relay = relays.remove(at: index)
      send(.ack(sequence: relay.requesterSequence), to: relay.requester, about: nil, into: &output)
    }
  }

  mutating func receiveNack(_ sequence: UInt32, from helper: NodeID) {
    guard var current = probe, current.sequence == sequence, current.nacks.count < current.nacksExpected,
      !current.nacks.contains(helper)
    else { return }
    current.nacks.append(helper)
    probe = current
  }

  mutating func relayPing(
    _ requesterSequence: UInt32, to target: NodeID, _ address: GossipAddress, for requester: GossipAddress,
    at now: RunningInstant, into output: inout GossipOutput
  ) {
    guard relays.count < GossipLimits.relays else {
      counters.relaysRefused += 1
      return
    }
    let nackAfter = TimeSpan(nanoseconds: settings.pingTimeout.nanoseconds * Int64(Self.nackDelayTenths) / 10)
    let sequence = newSequence()
    relays.append(
      PingRelay(
        sequence: sequence, requester: requester, requesterSequence: requesterSequence, target: target,
        nackAt: settings.usesLifeguard ? now + nackAfter : nil, endsAt: now + settings.period * 2))
    send(.ping(sequence: sequence, target: target), to: address, about: target, into: &output)
  }

  mutating func tickRelays(at now: RunningInstant, into output: inout GossipOutput) {
    guard !relays.isEmpty else { return }
    for index in relays.indices {
      guard let nackAt = relays[index].nackAt, now >= nackAt else { continue }
      relays[index].nackAt = nil
      send(.nack(sequence: relays[index].requesterSequence), to: relays[index].requester, about: nil, into: &output)
    }
    relays.removeAll { now >= $0.endsAt }
  }

  mutating func newSequence() -> UInt32 {
    nextSequence &+= 1
    return nextSequence
  }

  /// Picks up to `count` live members at random and returns their indices in the table.
  mutating func pickLiveMembers(_ count: Int, except: NodeID? = nil) -> [Int] {
    var candidates = table.entries.indices.filter {
      table[$0].member.status.isLive && table[$0].member.id != except
    }
    let chosen = min(count, candidates.count)
    for index in 0..<chosen { candidates.swapAt(index, index + random.below(candidates.count - index)) }
    return Array(candidates[..<chosen])
  }
}

extension TimeSpan {
  static func * (span: TimeSpan, times: Int) -> TimeSpan { TimeSpan(nanoseconds: span.nanoseconds * Int64(times)) }
}
