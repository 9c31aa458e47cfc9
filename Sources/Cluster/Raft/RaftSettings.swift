public import Core

/// The settings of a group.
public struct RaftSettings: Sendable {
  /// The ID of this replica.
  public var node: NodeID
  /// The entries up to this offset were committed by the group from which this one was split. Every leader must have
  /// them, although a majority of this group may not. Their result comes only from a snapshot.
  public var inherited = Offset.zero
  /// The interval between heartbeats. They are sent at multiples of it, so that all groups of a node send them
  /// together.
  public var heartbeatInterval = TimeSpan.milliseconds(100)
  /// The minimum election timeout. A replica that has heard from a leader within this time votes for no one else
  /// (§4.2.3).
  public var minimumElectionTimeout = TimeSpan.milliseconds(500)
  /// The maximum election timeout. A follower without a leader campaigns at a random time between the two.
  public var maximumElectionTimeout = TimeSpan.milliseconds(1000)
  /// The elections without a leader that keep the usual timeout. Split votes cause these, and a longer timeout would
  /// only delay the next one.
  public var electionsBeforeDoubling = 2
  /// How often the election timeout is doubled if further elections fail, for example because the voters' disks are
  /// slow.
  public var maximumElectionDoublings = 4
  /// How long to wait before a leader that contradicts a committed entry counts as accepted by a majority.
  ///
  /// If others contradict it too, they stop answering it, and it steps down after the minimum election timeout.
  public var disputeTimeout = TimeSpan.seconds(2)
  /// How much two clocks may drift apart within the minimum election timeout. Leases are shorter by this time.
  public var leaseMargin = TimeSpan.milliseconds(50)
  /// The approximate maximum size of one append. A single larger entry is sent alone.
  public var maximumAppendBytes = 256 << 10
  /// The maximum number of appends to one follower that are not durable there yet.
  public var maximumInFlightMessages = 128
  /// The approximate maximum size of these appends.
  public var maximumInFlightBytes = 4 << 20
  /// The size of the entries that are kept in memory for followers, in addition to those that are not durable.
  public var entryCacheBytes = 4 << 20
  /// The maximum size of proposals that are not committed yet. Further proposals are rejected.
  public var maximumUncommittedBytes = 256 << 20
  /// The size of one chunk of a snapshot.
  public var snapshotChunkBytes = 256 << 10
  /// The maximum number of missing entries with which a node can become a voter, so that the group waits only briefly
  /// for it (§4.2.1).
  public var promotionLagEntries: UInt64 = 4096
  /// How long a change of voters waits for replies from the future voters. Several heartbeats can be lost in this time.
  ///
  /// Only replies to heartbeats that were sent after the change was requested count.
  public var membersAnswerTimeout = TimeSpan.seconds(1)

  public init(node: NodeID) { self.node = node }
}
