public import Core

/// One replica of a Raft group, which agrees with the others on one log.
///
/// An acknowledged message must survive the loss of any minority of brokers, and have the same offset on all of them.
/// Raft gives both, and its log is the one that subscribers read. Three things here differ from the usual setting:
///
/// - The log is the data, and not only the way to a state. It can hold a year of messages, so this type knows only the
///   terms and the newest entries, and asks its owner for older ones. A snapshot does not replace the entries before
///   it: a new follower gets the state first, and then copies them.
/// - Many groups share an event loop with clients. If one waited for a sync, all would miss their heartbeats. So
///   nothing waits for the disk, and only the promises that depend on a write are held back.
/// - Disks lose what they have confirmed, which Raft's proof excludes. If two of three replicas lose a committed entry
///   and elect a leader, Raft would make the third delete the last copy. Here it refuses, see `Dispute`.
///
/// ```
///                    no leader heard                         majority would vote
///   ┌────────── follower ──────────────▶ pre-candidate ──────────────▶ candidate
///   │              ▲ ▲                        │                          │   │
///   │              │ └──── leader found ◀─────┘◀─────────────────────────┘   │ majority votes
///   │ timeoutNow   │                                                         ▼
///   └───────────▶ candidate          newer term, no quorum, removed        leader
///                  └────────────────────────────────◀────────────────────────┘
/// ```
///
/// This is a state machine without I/O. Messages, the time and reports from the disk are its input, and each method
/// fills a `RaftOutput`. Disk writes are asynchronous: only `persisted` advances `durable`. A promise (a vote or an
/// acknowledgement) is sent only when it is durable. A leader sends entries while its own disk writes them.
///
/// An entry is **received** when it is in memory and known to match the leader's, **durable** when it is on disk, and
/// **committed** when every future leader must have it. The section numbers in comments refer to Ongaro's dissertation,
/// "Consensus: Bridging Theory and Practice". README.md lists the differences.
///
/// Invariants: `base ≤ committed ≤ last` and `durable ≤ last`. Entries at or below `committed` are never truncated.
///
/// `+Receive` dispatches every message, and holds all changes of the term. Start there. The other extensions:
///
/// - `+Elections`, `+Following` and `+Leading`: the three roles. `FollowerSet` decides what a leader sends.
/// - `+Durability`: changes of the log, and reports from the disk.
/// - `+Quorum`: check-quorum and leases.
/// - `+Membership`, `+Snapshots`, `+Transfer` and `+Disputes`: one procedure each.
public struct RaftGroup: ~Copyable {
  public let settings: RaftSettings
  public internal(set) var term: Term
  public internal(set) var role = RaftRole.follower
  /// The leader of this term, if it is known.
  public internal(set) var leader: NodeID?
  /// Whether the replica neither votes, campaigns nor acknowledges, because it may have forgotten earlier promises.
  ///
  /// It still follows a leader, as far as the leader sends entries without acknowledgements.
  public var abstains = false
  /// Whether this replica may become the leader. It always votes for others.
  public var mayLead = true
  /// Whether another voter would be a better leader. This replica then campaigns only after the others have had their
  /// turn.
  public var campaignsLast = false
  public internal(set) var counters = RaftCounters()
  /// The current time of day, set by the owner. Entries that consensus creates get this time, or that of the previous
  /// entry if it is later.
  public var wallTime = WallTime(milliseconds: 0)

  /// The candidate that has this replica's vote in `term`. Once set, it changes only with the term.
  var vote: NodeID?
  /// Since when the disk is saving `term` and `vote`; nil if they are durable.
  var savingSince: Instant?
  var log: RaftLog

  var random: SeededGenerator
  /// The time of the current event.
  var clock: Instant
  var electionDeadline: Instant
  /// Until this time, the replica that starts the first election after a split asks for votes in every tick.
  var hurriesUntil: Instant?
  /// The elections in which this replica has voted since it last knew a leader.
  var electionsWithoutLeader = 0
  /// When the last message from a leader was received. Initially, this is the start of the replica: just before a
  /// restart, it may have answered a heartbeat, and that leader's lease relies on it not voting (§4.2.3).
  var leaderHeardAt: Instant
  /// The votes of the current election, as a candidate or pre-candidate.
  var tally = VoteTally()
  /// The node to which a vote is promised that is not durable yet.
  var pendingVote: NodeID?

  /// As a follower: the offset up to which the log was compared with that of the leader of this term and matches it.
  ///
  /// Committed entries are compared, too, because the leader may have lost them.
  var received: Offset
  /// The newest acknowledgement that was sent in this term.
  var acknowledged = Offset.zero
  /// Whether a probe must be answered as soon as the term is durable.
  var hasPendingReply = false
  var incomingSnapshot: IncomingSnapshot?
  /// The newest dispute. It is kept after its term, so that the replica does not vote for that leader.
  var dispute: Dispute?

  var followers: FollowerSet
  /// The first entry of this leader. Once it is committed, all committed entries of earlier leaders are known.
  var leadershipStart = Offset.zero
  /// The batches of this leader that are not committed yet, oldest first. `uncommittedBytes` is their total size.
  var uncommitted = Queue<(last: Offset, bytes: Int)>()
  var uncommittedBytes = 0
  /// The time of the last heartbeats, divided by `heartbeatInterval`. All groups of a node thus send their heartbeats
  /// in the same tick, and can share one message.
  var lastHeartbeatInterval: Int64 = -1
  var transfer: LeadershipTransfer?
  var membershipChange: MembershipChange?
  /// Whether another replica was asked to campaign, so that the lease is no longer valid. Only winning a new term
  /// clears it.
  var hasForfeitedLease = false

  /// Starts a replica with an opened log and with the saved term and vote. `now` is the time of the start.
  public init(
    _ settings: RaftSettings, hardState: HardState, log summary: LogSummary, seed: UInt64, at now: Instant
  ) {
    precondition(
      settings.minimumElectionTimeout < settings.maximumElectionTimeout
        && settings.heartbeatInterval < settings.minimumElectionTimeout)
    let terms = summary.terms
    // A crash can come after the entries of a new term are written, and before the term is. The entries then prove the
    // term. No vote is forgotten, because a vote is sent only when it is durable.
    let isNewer = terms.lastTerm > hardState.term
    // Read no property before all are set: release builds have released a property here that was not set yet.
    self.settings = settings
    log = RaftLog(summary, cacheBytes: settings.entryCacheBytes)
    followers = FollowerSet(settings: settings, term: 0)
    term = max(hardState.term, terms.lastTerm)
    vote = isNewer ? nil : hardState.vote
    received = .zero
    random = SeededGenerator(seed: seed)
    clock = now
    leaderHeardAt = now
    electionDeadline = now
    if log.memberships.current != Membership(voters: [settings.node]) { resetElectionTimer() }
  }

  /// The offset up to which entries can be applied.
  public var committed: Offset { log.committed }
  /// The offset up to which the log is durable on this replica.
  public var durable: Offset { log.durable }
  /// The number of truncations of the log. It is part of every write.
  public var generation: UInt64 { log.generation }

  /// Entries up to this offset may have been erased. A member without a log then needs a snapshot, even if the log
  /// begins with its first entry. A learner that lacks such entries may have to start over, so it does not become a
  /// voter.
  public var erasedUpTo: Offset {
    get { log.erasedUpTo }
    set { log.erasedUpTo = newValue }
  }

  public var membership: Membership { log.memberships.current }
  /// Whether no other replica has a vote.
  public var isOnlyVoter: Bool {
    log.memberships.current.voters.count == 1 && log.memberships.current.voters[0] == node
      && !log.memberships.current.isJoint
  }
  public var hasLearners: Bool { !log.memberships.current.learners.isEmpty }
  public var last: Offset { log.last }
  public var end: LogPosition { log.end }
  /// The entry before the oldest one in the log.
  public var base: LogPosition { log.base }
  public var hardState: HardState { HardState(term: term, vote: vote) }
  /// The time of the newest entry. A leader never stamps an earlier one.
  public var lastTime: WallTime { log.newestTime }
  public var node: NodeID { settings.node }
  /// Whether this replica leads, and everything that earlier leaders committed is committed here, too.
  public var isReadyToServe: Bool { role == .leader && committed >= leadershipStart }
  /// Returns the term of an entry, if it is in the log.
  public func term(at offset: Offset) -> Term? { log.term(at: offset) }

  /// Performs periodic work. Call it every 10 to 50 ms, for all groups of a node with the same `now`.
  public mutating func tick(at now: Instant, into output: inout RaftOutput) {
    clock = now
    if role == .leader {
      tickLeader(into: &output)
    } else if now >= electionDeadline + (campaignsLast ? settings.maximumElectionTimeout : .zero), isHardStateDurable {
      // If a sync takes longer than the election timeout, each new term would queue another sync behind the last one,
      // and no vote would ever be durable in time. So no election begins while a vote is being saved.
      if canCampaign { campaign(.preVote, into: &output) } else { resetElectionTimer() }
    } else if let hurriesUntil, now < hurriesUntil, term == log.term(at: settings.inherited), canCampaign {
      campaign(.preVote, into: &output)
    }
  }

  /// Shortens the first election after a split. Call it only for a replica that has never run before, and so has
  /// promised no lease.
  public mutating func beginAfterSplit(campaigns: Bool, at now: Instant) {
    clock = now
    leaderHeardAt = Instant(nanoseconds: now.nanoseconds - settings.minimumElectionTimeout.nanoseconds)
    resetElectionTimer()
    if campaigns { hurriesUntil = now + settings.maximumElectionTimeout }
  }

  var isHardStateDurable: Bool { savingSince == nil }

  var canCampaign: Bool {
    mayLead && !abstains && incomingSnapshot?.isInstalling != true && log.last >= settings.inherited
      && log.memberships.allowsCampaign(by: node, committed: committed)
  }

  /// Sets a new random time at which this replica campaigns if it hears from no leader (§3.4).
  mutating func resetElectionTimer() {
    let spread = settings.maximumElectionTimeout.nanoseconds - settings.minimumElectionTimeout.nanoseconds
    let extra = Int64(random.next() % UInt64(spread))
    // On slow disks, the votes arrive after the candidate has given up, so the timeout grows with each failed election.
    // Heartbeats and pre-votes wait for no disk. Their timeouts stay short, so a dead leader is noticed quickly.
    let isElecting = leader == nil && role != .preCandidate
    let doublings =
      isElecting
      ? min(max(0, electionsWithoutLeader - settings.electionsBeforeDoubling), settings.maximumElectionDoublings) : 0
    electionDeadline = clock + TimeSpan(nanoseconds: (settings.minimumElectionTimeout.nanoseconds + extra) << doublings)
  }
}

public enum RaftRole: UInt8, Hashable, Sendable {
  case follower
  case preCandidate
  case candidate
  case leader
}
