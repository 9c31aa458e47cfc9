internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import ShardAPI

/// The evidence for "publishing works".
///
/// A leader can send heartbeats, and look well in every report, while nothing commits. So each node keeps asking, along
/// the way that its publishes take, and the leader confirms only after a commit. If nobody publishes, it makes an empty
/// one: a majority that has the whole log writes and syncs the log's mark, with the threads and the group log that
/// entries use. A real entry would prove little more. But the log of an idle shard would grow for ever, and retention
/// would delete those entries, so that an old cursor got a gap where no message is missing.
///
/// ```
///   node ── ProofRequest ─▶ leader ── prove ─▶ each voter writes its mark ── proven ─▶ majority ─▶ answer
/// ```
struct CommitProof {
  private struct Round {
    let number: UInt64
    var askedAt: Instant
    var proven: [NodeID] = []
  }

  /// Messages between replicas can be lost.
  private static var repeatInterval: TimeSpan { .seconds(1) }

  /// When this replica last saw a commit, and its offset.
  private var last: (at: Instant, committed: Offset)?
  private var round: Round?
  private var roundCount: UInt64 = 0
  /// At most one for each edge.
  private var waiting: [Requester] = []
  /// The round for which this replica writes its mark, as a follower or as the leader.
  private var owed: (leader: NodeID, term: Term, round: UInt64)?

  /// A leader begins to serve when its first entry is committed, and a single replica when it has written its mark.
  mutating func noteCommit(_ committed: Offset, at now: Instant) {
    last = (now, committed)
    round = nil
  }

  mutating func add(_ requester: Requester) {
    waiting.removeAll { $0.edge == requester.edge }
    waiting.append(requester)
  }

  var isWanted: Bool { !waiting.isEmpty }

  mutating func removeWaiting() -> [Requester] { exchange(&waiting, with: []) }

  mutating func observe(_ committed: Offset, at now: Instant) {
    if let last, committed > last.committed { noteCommit(committed, at: now) }
  }

  func isRecent(within validity: TimeSpan, at now: Instant) -> Bool { last.map { now - $0.at < validity } ?? false }

  /// As the leader: returns the number of a round if the voters must be asked now.
  mutating func roundToAsk(at now: Instant) -> UInt64? {
    if let round, now - round.askedAt < Self.repeatInterval { return nil }
    if round == nil {
      roundCount += 1
      round = Round(number: roundCount, askedAt: now)
    }
    round?.askedAt = now
    return roundCount
  }

  /// As the leader. A voter that lacks entries could not store the next one.
  mutating func noteProven(by node: NodeID, in number: UInt64, of group: borrowing RaftGroup, at now: Instant) {
    guard round?.number == number, round?.proven.contains(node) == false else { return }
    let stored = node == group.node ? group.durable : group.status.members.first { $0.node == node }?.match
    guard stored ?? .zero >= group.committed else { return }
    round?.proven.append(node)
    let proven = round?.proven ?? []
    if group.membership.isQuorum(proven.contains) { noteCommit(last?.committed ?? .zero, at: now) }
  }

  /// A repeated request does not begin again, because a slow disk would never finish.
  mutating func owe(round: UInt64, to leader: NodeID, in term: Term, _ store: ReplicaStore) {
    if owed == nil { store.log.requestMark() }
    owed = (leader, term, round)
  }

  mutating func removeFulfilled(_ store: ReplicaStore) -> (leader: NodeID, term: Term, round: UInt64)? {
    owed != nil && store.log.isMarkWritten ? owed.take() : nil
  }
}

extension ShardReplica {
  func handleProofRequest(from requester: Requester) {
    proof.add(requester)
    answerProofRequests()
  }

  func tickProof(into output: inout ReplicaOutput) {
    if let (leader, term, round) = proof.removeFulfilled(store), isParticipating, store.log.isAccepting {
      if leader == settings.node {
        noteProven(by: leader, term: term, round: round)
      } else {
        output.send(.proven(term: term, round: round), to: leader)
      }
    }
    answerProofRequests()
    // Entries that wait for their commit are the better test.
    guard proof.isWanted, store.queue.isEmpty, let round = proof.roundToAsk(at: clock) else { return }
    proof.owe(round: round, to: settings.node, in: group.term, store)
    for member in group.status.members where member.isVoter {
      output.send(.prove(term: group.term, round: round), to: member.node)
    }
  }

  func noteProven(by node: NodeID, term: Term, round: UInt64) {
    if isServing, term == group.term { proof.noteProven(by: node, in: round, of: group, at: clock) }
  }

  func answerProofRequests() {
    proof.observe(committed, at: clock)
    guard proof.isWanted else { return }
    // A shard that is overloaded slows its publishers down, and commits all the more.
    let refusal = appendRefusal.flatMap { $0 == .overloaded ? nil : $0 } ?? space.refusal(from: .low)
    guard refusal != nil || proof.isRecent(within: ProofRequest.validity(shards: store.map.count), at: clock) else {
      return
    }
    let result: Result<ProofRequest, ShardError> = refusal.map { .failure($0) } ?? .success(ProofRequest())
    for requester in proof.removeWaiting() {
      let answer = FeatureAnswer(shard: settings.shard, ticket: requester.ticket, result: result)
      featureHost.send(.answer(answer), to: requester.edge)
    }
  }
}
