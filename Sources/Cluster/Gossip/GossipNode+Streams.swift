public import Core

/// A requested TCP exchange that has neither been answered nor failed.
struct OpenStream: Sendable {
  enum Purpose: Sendable, Equatable {
    /// An exchange with a seed.
    case join
    case exchange
    case ping
  }

  let token: UInt32
  let purpose: Purpose
  let to: GossipAddress
  var deadline: RunningInstant
}

extension GossipNode {
  /// Exchanges states with the given seeds. It skips addresses of members that are alive: only unknown addresses can
  /// lead to a separate part of the cluster. An edge that has lost its brokers skips none.
  public mutating func join(_ seeds: [GossipAddress], at now: RunningInstant, into output: inout GossipOutput) {
    guard leaveAnnouncement == nil else { return }
    for seed in seeds.prefix(GossipLimits.seeds) where seed != address {
      let isKnown = table.entries.contains { $0.member.status.isLive && $0.member.address == seed }
      if !isKnown || hasLostBrokers { sendState(to: seed, for: .join, at: now, into: &output) }
    }
  }

  /// Exchanges states with a node that has sent a packet. Unlike a seed, it cannot lead this node into a cluster.
  public mutating func meet(_ sender: GossipAddress, at now: RunningInstant, into output: inout GossipOutput) {
    if leaveAnnouncement == nil, sender != address { sendState(to: sender, at: now, into: &output) }
  }

  /// Handles a request that another node sent over a new stream. The answer is in `output.streamReply`.
  public mutating func receive(
    request: RawSpan, from sender: GossipAddress, at now: RunningInstant, into output: inout GossipOutput
  ) {
    do throws(GossipError) {
      let header = try decodeFrame(request, limit: GossipLimits.state)
      switch header.form {
      case .state:
        try mergeState(request, at: now, into: &output)
        output.streamReply = encodeState(of: table.entries)
      case .packet:
        guard case .ping(let sequence, let target)? = messages.first, messages.count == 1 else {
          throw .unexpected
        }
        guard target == id else { throw .misdirected }
        output.streamReply = packet(.ack(sequence: sequence), about: header.sender)
      }
    } catch {
      counters.count(error)
      output.refusal = error
      switch error {
      // The sender refuses this too, and so learns why it is not admitted.
      case .foreignCluster, .restoredCluster, .otherClusterName: output.streamReply = encodeState(of: [])
      default: break
      }
    }
  }

  /// Handles the answer on a stream that this node requested.
  public mutating func receive(
    reply: RawSpan, of token: UInt32, at now: RunningInstant, into output: inout GossipOutput
  ) {
    guard let index = streams.firstIndex(where: { $0.token == token }) else { return }
    let stream = streams.remove(at: index)
    do throws(GossipError) {
      let header = try decodeFrame(reply, limit: GossipLimits.state, isFromSeed: stream.purpose == .join)
      switch (stream.purpose, header.form) {
      case (.exchange, .state), (.join, .state):
        let before = incarnation
        try mergeState(reply, at: now, into: &output)
        counters.exchanges += 1
        // The other node had this one as dead, or knew a previous run of it. Send it the new incarnation immediately.
        if incarnation != before {
          sendState(to: stream.to, at: now, into: &output)
          if profile.role.ownsShards { announceToAll(into: &output) }
        }
      case (.ping, .packet):
        for message in messages {
          switch message {
          case .ack(let sequence): receiveAck(sequence, overStream: true, at: now, into: &output)
          case .claim(let claim): apply(claim, profile: reply.copy(claim.profile), at: now, into: &output)
          case .ping, .pingRequest, .nack: throw .unexpected
          }
        }
      case (.exchange, .packet), (.join, .packet), (.ping, .state): throw .unexpected
      }
    } catch {
      counters.count(error)
      output.refusal = error
    }
  }

  /// Reports that a stream that this node requested could not be opened or has broken.
  public mutating func streamFailed(_ token: UInt32) {
    streams.removeAll { $0.token == token }
  }

  mutating func removeExpiredStreams(at now: RunningInstant) {
    if !streams.isEmpty { streams.removeAll { now >= $0.deadline } }
  }

  /// Once per period, exchanges states with one live member and, if there is one, with one dead member. After a
  /// partition, each half considers the other dead, so one side has to contact the other.
  mutating func tickStateExchange(at now: RunningInstant, into output: inout GossipOutput) {
    guard now >= nextExchangeAt else { return }
    nextExchangeAt = now + settings.exchangePeriod
    if let partner = pickLiveMembers(1).first { sendState(to: table[partner].member.address, at: now, into: &output) }
    let dead = table.entries.indices.filter { table[$0].member.status == .dead }
    if !dead.isEmpty {
      sendState(to: table[dead[random.below(dead.count)]].member.address, at: now, into: &output)
    }
    // Seeds that are not known members can lead to a separate part of the cluster.
    output.needsSeeds = true
  }

  /// Whether only the seeds can lead back to the cluster. Other edges are no help to an edge: brokers that have all
  /// restarted at new addresses know none of them.
  var isIsolated: Bool { hasLostBrokers || (profile.role.ownsShards ? table.liveCount : table.liveBrokerCount) == 0 }

  mutating func tickSeeds(at now: RunningInstant, into output: inout GossipOutput) {
    guard isIsolated, now >= nextSeedsAt else { return }
    nextSeedsAt = now + settings.seedPeriod
    output.needsSeeds = true
  }

  private mutating func sendState(
    to address: GossipAddress, for purpose: OpenStream.Purpose = .exchange, at now: RunningInstant,
    into output: inout GossipOutput
  ) {
    openStream(
      purpose, to: address, encodeState(of: table.entries), until: now + settings.exchangeTimeout, into: &output)
  }

  mutating func pingOverStream(
    _ target: Member, sequence: UInt32, until deadline: RunningInstant, into output: inout GossipOutput
  ) {
    var buffer = ByteBuffer(capacity: 64)
    GossipFrame.begin(FrameHeader(form: .packet, cluster: cluster, sender: id), into: &buffer)
    GossipFrame.append(.ping(sequence: sequence, target: target.id), into: &buffer)
    GossipFrame.end(count: 1, into: &buffer)
    openStream(.ping, to: target.address, buffer.freeze(), until: deadline, into: &output)
  }

  private mutating func openStream(
    _ purpose: OpenStream.Purpose, to address: GossipAddress, _ bytes: Bytes, until deadline: RunningInstant,
    into output: inout GossipOutput
  ) {
    guard streams.count < GossipLimits.streams else { return }
    let token = newSequence()
    streams.append(OpenStream(token: token, purpose: purpose, to: address, deadline: deadline))
    counters.streamsOpened += 1
    output.streams.append(GossipStream(token: token, to: address, bytes: bytes))
  }

  /// Encodes this node and these members as claims. A suspect is encoded as `alive` first, so that the receiver learns its
  /// address even if it does not know it yet. For dead members and those that left, only the status is sent.
  private func encodeState(of entries: [MemberEntry]) -> Bytes {
    var buffer = ByteBuffer(capacity: 256 * (entries.count + 1))
    GossipFrame.begin(FrameHeader(form: .state, cluster: cluster, sender: id), into: &buffer)
    var count = 0
    if leaveAnnouncement == nil {
      GossipFrame.append(.claim(ownClaim), profile: profileBytes, into: &buffer)
    } else {
      GossipFrame.append(.claim(Claim(status: .left, subject: id, incarnation: incarnation)), into: &buffer)
    }
    count += 1
    for entry in entries {
      let member = entry.member
      var claim = Claim(status: .alive, subject: member.id, incarnation: member.incarnation, address: member.address)
      if member.status.isLive {
        GossipFrame.append(.claim(claim), profile: entry.profile, into: &buffer)
        count += 1
      }
      if member.status != .alive {
        claim.status = member.status
        claim.reporter = entry.suspicion?.reporters.first ?? id
        GossipFrame.append(.claim(claim), into: &buffer)
        count += 1
      }
    }
    GossipFrame.end(count: count, into: &buffer)
    return buffer.freeze()
  }

  /// Merges the state of another node. Members that are dead there become suspects here, so that they have time to
  /// refute.
  private mutating func mergeState(
    _ state: RawSpan, at now: RunningInstant, into output: inout GossipOutput
  ) throws(GossipError) {
    for message in messages {
      guard case .claim = message else { throw .unexpected }
    }
    for message in messages {
      guard case .claim(var claim) = message else { continue }
      if claim.status == .dead { claim.status = .suspect }
      apply(claim, profile: state.copy(claim.profile), at: now, into: &output)
    }
  }
}
