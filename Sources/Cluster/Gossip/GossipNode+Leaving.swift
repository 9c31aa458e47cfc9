public import Core

/// The progress of announcing that this node leaves.
struct LeaveAnnouncement: Sendable {
  var nextSendAt: RunningInstant
  var isComplete = false
}

extension GossipNode {
  /// Announces that this node leaves, so that the others do not probe it. Continue to call `tick` until `hasLeft`.
  public mutating func leave(at now: RunningInstant, into output: inout GossipOutput) {
    guard leaveAnnouncement == nil else { return }
    leaveAnnouncement = LeaveAnnouncement(nextSendAt: now)
    probe = nil
    incarnation = nextIncarnation(after: incarnation)
    var buffer = ByteBuffer(capacity: 32)
    GossipFrame.append(.claim(Claim(status: .left, subject: id, incarnation: incarnation)), into: &buffer)
    queue.add(buffer.freeze(), about: id)
    announceLeave(at: now, into: &output)
  }

  /// Whether the announcement was sent often enough to reach all members.
  public var hasLeft: Bool { leaveAnnouncement?.isComplete ?? false }

  mutating func announceLeave(at now: RunningInstant, into output: inout GossipOutput) {
    guard let current = leaveAnnouncement, !current.isComplete, now >= current.nextSendAt else { return }
    for index in pickLiveMembers(settings.indirectProbes) where queue.hasUpdate(about: id) {
      let bytes = packet(nil, about: nil)
      counters.packetsSent += 1
      output.packets.append(GossipPacket(to: table[index].member.address, bytes: bytes))
    }
    leaveAnnouncement?.isComplete = table.liveCount == 0 || !queue.hasUpdate(about: id)
    leaveAnnouncement?.nextSendAt = now + settings.leavePeriod
  }
}
