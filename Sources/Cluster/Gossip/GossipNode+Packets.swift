public import Core

extension GossipNode {
  /// Handles a datagram that was decrypted and authenticated. An invalid one is counted and has no other effect.
  public mutating func receive(
    packet: RawSpan, from sender: GossipAddress, at now: RunningInstant, into output: inout GossipOutput
  ) {
    counters.packetsReceived += 1
    do throws(GossipError) {
      let header = try decodeFrame(packet, limit: GossipLimits.plainPacket)
      guard header.form == .packet else { throw .unexpected }
      try checkPingTargets()
      // Claims come first, so that a node that is called suspect refutes this in the ack that it sends next.
      for case .claim(let claim) in messages {
        apply(claim, profile: packet.copy(claim.profile), at: now, into: &output)
      }
      for message in messages {
        switch message {
        case .ping(let sequence, _):
          send(.ack(sequence: sequence), to: sender, about: header.sender, into: &output)
        case .pingRequest(let sequence, let target, let address):
          relayPing(sequence, to: target, address, for: sender, at: now, into: &output)
        case .ack(let sequence): receiveAck(sequence, overStream: false, at: now, into: &output)
        case .nack(let sequence): receiveNack(sequence, from: header.sender)
        case .claim: break
        }
      }
    } catch {
      counters.count(error)
      output.refusal = error
    }
  }

  /// Decodes a frame into `messages`, and checks its cluster and sender.
  mutating func decodeFrame(_ bytes: RawSpan, limit: Int, isFromSeed: Bool = false) throws(GossipError) -> FrameHeader {
    let header = try GossipFrame.decode(bytes, limit: limit, into: &messages)
    var senderProfile: MemberProfile?
    // A state begins with its sender.
    if header.form == .state, case .claim(let claim)? = messages.first, claim.subject == header.sender,
      claim.status == .alive
    {
      let sender = try MemberProfile(received: bytes.copy(claim.profile))
      guard sender.clusterName == profile.clusterName else { throw .otherClusterName(sender.clusterName) }
      senderProfile = sender
    }
    if header.cluster != 0, header.cluster != cluster {
      if let own = profile.cluster {
        let other = ClusterID(header.cluster)
        // Only an edge can follow. For a broker, an earlier attempt to restore its cluster is as foreign as any other.
        if !profile.role.ownsShards, senderProfile?.ancestors.contains(where: own.continues) == true {
          throw .restoredCluster(other)
        }
        throw .foreignCluster(other, isKnownBroker: senderProfile?.role.ownsShards == true)
      }
      // A cluster keeps calling the addresses of its dead members, and this node may have got one of them.
      let isKnown = table.entries.contains {
        $0.member.id == header.sender || $0.member.profile.cluster?.value == header.cluster
      }
      guard isFromSeed || isKnown else { throw .uninvited }
    }
    // Either this node's own packet came back, or another node uses the same identity.
    guard header.sender != id else { throw .unexpected }
    return header
  }

  /// Rejects pings for another node. They are for the previous owner of this address, which must not appear alive.
  func checkPingTargets() throws(GossipError) {
    for case .ping(_, let target) in messages where target != id { throw .misdirected }
  }

  var cluster: UInt64 { profile.cluster?.value ?? 0 }

  /// Sends one message and as many queued updates as fit. If `subject` is not alive in this node's view, the packet
  /// also contains that claim, so that `subject` can refute it.
  mutating func send(
    _ message: GossipMessage, to address: GossipAddress, about subject: NodeID?, into output: inout GossipOutput
  ) {
    let bytes = packet(message, about: subject)
    counters.packetsSent += 1
    output.packets.append(GossipPacket(to: address, bytes: bytes))
  }

  /// Tells each live member directly that this node is alive. A broker that returns can lead a shard within a second,
  /// but probes take several to carry the news. Until then, an edge could not reach that leader.
  mutating func announceToAll(into output: inout GossipOutput) {
    var buffer = ByteBuffer(capacity: GossipLimits.plainPacket)
    GossipFrame.begin(FrameHeader(form: .packet, cluster: cluster, sender: id), into: &buffer)
    GossipFrame.append(.claim(ownClaim), profile: profileBytes, into: &buffer)
    GossipFrame.end(count: 1, into: &buffer)
    let bytes = buffer.freeze()
    for entry in table.entries where entry.member.status.isLive {
      counters.packetsSent += 1
      output.packets.append(GossipPacket(to: entry.member.address, bytes: bytes))
    }
  }

  mutating func packet(_ message: GossipMessage?, about subject: NodeID?) -> Bytes {
    var buffer = ByteBuffer(capacity: GossipLimits.plainPacket)
    GossipFrame.begin(FrameHeader(form: .packet, cluster: cluster, sender: id), into: &buffer)
    var count = 0
    if let message {
      GossipFrame.append(message, into: &buffer)
      count += 1
    }
    if settings.usesLifeguard, let subject, let claim = nonAliveClaim(about: subject) {
      GossipFrame.append(.claim(claim), into: &buffer)
      count += 1
    }
    count += queue.appendUpdates(into: &buffer, limit: GossipLimits.plainPacket, sendLimit: retransmitLimit)
    GossipFrame.end(count: count, into: &buffer)
    return buffer.freeze()
  }

  /// This node's claim about a member, or nil if the member is alive.
  private func nonAliveClaim(about subject: NodeID) -> Claim? {
    guard let entry = table[subject], entry.member.status != .alive else { return nil }
    return Claim(
      status: entry.member.status, subject: subject, incarnation: entry.member.incarnation,
      reporter: entry.suspicion?.reporters.first ?? id)
  }
}

extension RawSpan {
  func copy(_ range: Range<Int>) -> Bytes { range.isEmpty ? Bytes() : Bytes(copying: extracting(range)) }
}
