internal import Core

// How claims change the member table. A later incarnation wins; within one incarnation, the worse status wins. Only the
// member itself raises its incarnation.

extension GossipNode {
  mutating func apply(_ claim: Claim, profile: Bytes, at now: RunningInstant, into output: inout GossipOutput) {
    guard claim.subject != id else { return applyToSelf(claim, profile: profile, into: &output) }
    switch claim.status {
    case .alive: applyAlive(claim, profile: profile, at: now, into: &output)
    case .suspect: applySuspect(claim, at: now, into: &output)
    case .dead, .left: applyDeadOrLeft(claim, at: now, into: &output)
    }
  }

  /// Refutes any claim about this node that differs from its own, by announcing a later incarnation.
  private mutating func applyToSelf(_ claim: Claim, profile: Bytes, into output: inout GossipOutput) {
    guard leaveAnnouncement == nil else { return }
    if claim.status == .alive {
      let isCurrent = claim.incarnation == incarnation && claim.address == address && profile == profileBytes
      guard claim.incarnation >= incarnation, !isCurrent else { return }
      incarnation = nextIncarnation(after: claim.incarnation)
      announceSelf()
      return
    }
    guard claim.incarnation >= incarnation else {
      // This claim was refuted before; the sender has not received the refutation yet.
      announceSelf()
      return
    }
    incarnation = nextIncarnation(after: claim.incarnation)
    counters.refutations += 1
    health.refuted()
    output.events.append(.selfSuspected(by: claim.reporter))
    announceSelf()
  }

  func nextIncarnation(after claimed: UInt64) -> UInt64 {
    // The maximum is only reached by a forged claim. It must not cause an overflow.
    claimed < .max ? claimed + 1 : claimed
  }

  mutating func announceSelf() {
    var buffer = ByteBuffer(capacity: 256)
    GossipFrame.append(.claim(ownClaim), profile: profileBytes, into: &buffer)
    queue.add(buffer.freeze(), about: id)
  }

  var ownClaim: Claim { Claim(status: .alive, subject: id, incarnation: incarnation, address: address) }

  private mutating func applyAlive(
    _ claim: Claim, profile: Bytes, at now: RunningInstant, into output: inout GossipOutput
  ) {
    let index = table.index(of: claim.subject)
    if let index, table[index].member.incarnation >= claim.incarnation { return }
    let memberProfile: MemberProfile
    do {
      memberProfile = try MemberProfile(received: profile)
    } catch {
      counters.count(error)
      return
    }
    // A node without a cluster can hear of several, and passes on the members of each.
    let isOfOtherCluster = self.profile.cluster != nil && ![nil, self.profile.cluster].contains(memberProfile.cluster)
    guard !isOfOtherCluster, memberProfile.clusterName == self.profile.clusterName else { return }
    guard let index else {
      addMember(claim, profile, memberProfile, at: now, into: &output)
      return
    }
    let before = table[index].member
    table.change(index) { entry in
      if !before.status.isLive || before.status == .suspect { entry.member.statusChangedAt = now }
      entry.member.status = .alive
      entry.member.incarnation = claim.incarnation
      entry.member.address = claim.address
      entry.member.profile = memberProfile
      entry.profile = profile
      entry.suspicion = nil
    }
    enqueue(claim, profile: profile)
    let after = table[index].member
    if !before.status.isLive {
      insertIntoProbeOrder(after.id)
      output.events.append(.joined(after))
    } else if before.profile.boot != memberProfile.boot {
      output.events.append(.died(after.id))
      output.events.append(.joined(after))
    } else {
      if before.status == .suspect { output.events.append(.recovered(after.id)) }
      if before.profile != memberProfile || before.address != claim.address { output.events.append(.updated(after)) }
    }
  }

  private mutating func addMember(
    _ claim: Claim, _ profile: Bytes, _ memberProfile: MemberProfile, at now: RunningInstant,
    into output: inout GossipOutput
  ) {
    if table.count >= GossipLimits.members, !evictOldestMember(into: &output) {
      counters.membersRefused += 1
      return
    }
    let member = Member(
      id: claim.subject, status: .alive, incarnation: claim.incarnation, address: claim.address, profile: memberProfile,
      statusChangedAt: now)
    table.add(MemberEntry(member: member, profile: profile))
    insertIntoProbeOrder(member.id)
    enqueue(claim, profile: profile)
    output.events.append(.joined(member))
  }

  private mutating func applySuspect(_ claim: Claim, at now: RunningInstant, into output: inout GossipOutput) {
    guard let index = table.index(of: claim.subject) else { return }
    let member = table[index].member
    guard member.status.isLive, claim.incarnation >= member.incarnation else { return }
    if member.status == .suspect {
      var isNew = claim.incarnation > member.incarnation
      table.change(index) { entry in
        entry.member.incarnation = claim.incarnation
        if entry.suspicion?.confirm(by: claim.reporter) == true { isNew = true }
      }
      if isNew { enqueue(claim) }
      return
    }
    let suspicion = Suspicion(
      since: now, reporter: claim.reporter, members: table.liveCount + 1, settings: settings)
    table.change(index) { entry in
      entry.member.status = .suspect
      entry.member.incarnation = claim.incarnation
      entry.member.statusChangedAt = now
      entry.suspicion = suspicion
    }
    enqueue(claim)
    output.events.append(.suspected(member.id, by: claim.reporter))
  }

  private mutating func applyDeadOrLeft(_ claim: Claim, at now: RunningInstant, into output: inout GossipOutput) {
    // A dead member that was never known needs no entry.
    guard let index = table.index(of: claim.subject) else { return }
    let member = table[index].member
    guard claim.incarnation >= member.incarnation, claim.status > member.status else { return }
    table.change(index) { entry in
      entry.member.status = claim.status
      entry.member.incarnation = claim.incarnation
      entry.member.statusChangedAt = now
      entry.suspicion = nil
    }
    if probe?.target == member.id { probe?.isAnswered = true }
    enqueue(claim)
    output.events.append(claim.status == .left ? .left(member.id) : .died(member.id))
  }

  mutating func enqueue(_ claim: Claim, profile: Bytes = Bytes()) {
    var buffer = ByteBuffer(capacity: 64 + profile.count)
    GossipFrame.append(.claim(claim), profile: profile, into: &buffer)
    queue.add(buffer.freeze(), about: claim.subject)
  }
}
