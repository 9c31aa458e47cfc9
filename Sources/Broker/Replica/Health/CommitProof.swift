internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import ShardAPI

/// Confirms that a shard can commit, as evidence for the status "publishing works".
///
/// A leader can send heartbeats and look healthy in every report while nothing commits. So each node regularly sends a
/// `ProofRequest` along the same path as its publishes, and the leader confirms it only after a recent commit.
///
/// If nobody publishes, the leader runs a test round instead: a majority of up-to-date voters each write and sync the
/// log's mark, through the same threads and write-ahead log as real entries. Appending a real entry would prove little more.
/// It would also make the log of an idle shard grow for ever, and once retention deleted those entries, an old cursor
/// would get a gap notice although no message is missing.
///
/// ```
///   node ── ProofRequest ─▶ leader ── prove ─▶ each voter writes its mark ── proven ─▶ majority ─▶ answer
/// ```
final class CommitProof {
  private struct Round {
    let number: UInt64
    var askedAt: Instant
    var proven: [NodeID] = []
  }

  /// Messages between replicas can be lost.
  private static var repeatInterval: TimeSpan { .seconds(1) }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let features: FeatureSet
  /// When this replica last saw a commit, and its offset.
  private var last: (at: Instant, committed: Offset)?
  private var round: Round?
  private var roundCount: UInt64 = 0
  /// The requests that wait for an answer, at most one for each edge.
  private var waiting: [Requester] = []
  /// The round for which this replica writes its mark, as a follower or as the leader.
  private var owed: (leader: NodeID, term: Term, round: UInt64)?

  init(_ role: ReplicaRole, _ features: FeatureSet) {
    store = role.store
    self.role = role
    self.features = features
  }

  /// A leader begins to serve when its first entry is committed, and a single replica when it has written its mark.
  func beginLeading() { noteCommit(store.committed) }

  private func noteCommit(_ committed: Offset) {
    last = (role.now, committed)
    round = nil
  }

  func handleRequest(from requester: Requester) {
    waiting.removeAll { $0.edge == requester.edge }
    waiting.append(requester)
    answerRequests()
  }

  func answerRequests() {
    if let last, store.committed > last.committed { noteCommit(store.committed) }
    guard !waiting.isEmpty else { return }
    // An overloaded shard refuses some publishes because it is busy committing others. Publishing works there.
    let refusal = role.appendRefusal.flatMap { $0 == .overloaded ? nil : $0 } ?? role.space.refusal(from: .low)
    guard refusal != nil || isRecent else { return }
    let result: Result<ProofRequest, ShardError> = refusal.map { .failure($0) } ?? .success(ProofRequest())
    for requester in exchange(&waiting, with: []) {
      let answer = FeatureAnswer(shard: store.shard, ticket: requester.ticket, result: result)
      features.host.send(.answer(answer), to: requester.edge)
    }
  }

  private var isRecent: Bool {
    last.map { role.now - $0.at < ProofRequest.validity(shards: store.map.count) } ?? false
  }

  func tick(into output: inout ReplicaOutput) {
    if let (leader, term, round) = removeFulfilled(), role.isParticipating, store.log.isAccepting {
      if leader == role.node {
        noteProven(by: leader, term: term, round: round)
      } else {
        output.send(.proven(term: term, round: round), to: leader)
      }
    }
    answerRequests()
    // If entries are pending, wait for their commit. A test round could succeed while they are stuck, and hide the
    // problem.
    guard !waiting.isEmpty, store.queue.isEmpty, let round = roundToAsk(at: role.now) else { return }
    owe(round: round, to: role.node, in: role.group.term)
    for member in role.group.status.members where member.isVoter {
      output.send(.prove(term: role.group.term, round: round), to: member.node)
    }
  }

  /// As the leader: returns the number of a round if the voters must be asked now.
  private func roundToAsk(at now: Instant) -> UInt64? {
    if let round, now - round.askedAt < Self.repeatInterval { return nil }
    if round == nil {
      roundCount += 1
      round = Round(number: roundCount, askedAt: now)
    }
    round?.askedAt = now
    return roundCount
  }

  /// Counts a voter that has written its mark. A voter that lacks committed entries does not count, because it could
  /// not store the next entry.
  func noteProven(by node: NodeID, term: Term, round number: UInt64) {
    guard role.isServing, term == role.group.term else { return }
    guard round?.number == number, round?.proven.contains(node) == false else { return }
    let stored = node == role.node ? role.group.durable : role.group.status.members.first { $0.node == node }?.match
    guard (stored ?? .zero) >= role.group.committed else { return }
    round?.proven.append(node)
    let proven = round?.proven ?? []
    if role.group.membership.isQuorum(proven.contains) { noteCommit(last?.committed ?? .zero) }
  }

  /// Starts writing the mark for a round. A repeated request does not restart the write, because a slow disk would then
  /// never finish.
  func owe(round: UInt64, to leader: NodeID, in term: Term) {
    if owed == nil { store.log.requestMark() }
    owed = (leader, term, round)
  }

  private func removeFulfilled() -> (leader: NodeID, term: Term, round: UInt64)? {
    owed != nil && store.log.isMarkWritten ? owed.take() : nil
  }
}
