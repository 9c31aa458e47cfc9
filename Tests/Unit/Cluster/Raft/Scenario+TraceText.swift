import Core

@testable import Raft

// The texts in traces. They should be clear without an explanation.

extension Bytes {
  /// The entries with their terms: `2@1 a, 3@1 b`.
  var entryTraceText: String {
    withUnsafeBytes { memory in
      var words: [String] = []
      for entry in RecordSequence(trusting: memory) {
        var word = "\(entry.offset)@\(entry.term)"
        if entry.kind == .membership, let membership = Membership(decoding: entry.body.bytes) {
          word += " (\(membership))"
        }
        if entry.kind == .command, !entry.body.isEmpty { word += " \(String(decoding: entry.body, as: UTF8.self))" }
        words.append(word)
      }
      return words.joined(separator: ", ")
    }
  }
}

extension HardState {
  var traceText: String { "term \(term)" + (vote.map { ", vote \($0.short)" } ?? "") }
}

extension LogWrite {
  var traceText: String { (truncateFrom.map { "truncates from \($0), " } ?? "") + "writes \(entries.entryTraceText)" }
}

extension SnapshotWrite {
  var traceText: String {
    "stores \(bytes.count) bytes from byte \(position) of the snapshot of \(mark.state)"
      + (isLast ? ", and installs it" : "")
  }
}

extension SnapshotMark {
  var traceText: String { "snapshot of \(state), log after \(base)" }
}

extension RaftFact {
  var traceText: String {
    switch self {
    case .leaderChanged(nil, let term): "has no leader, term \(term)"
    case .leaderChanged(.some(let node), let term): "follows \(node.short), term \(term)"
    case .becameLeader(let term, let opening): "LEADS term \(term) from entry \(opening)"
    case .steppedDown(.newerTerm, let term): "steps down in term \(term): newer term"
    case .steppedDown(.transferFailed, let term): "steps down in term \(term): the transfer has failed"
    case .steppedDown(.lostQuorum, let term): "steps down in term \(term): no majority"
    case .steppedDown(.removed, let term): "steps down in term \(term): removed"
    case .steppedDown(.resigned, let term): "resigns, term \(term)"
    case .membershipChanged(let membership, let at): "has members \(membership), since entry \(at)"
    case .membershipCommitted(let membership, _): "has committed members \(membership)"
    case .transferEnded(let node, let isTaken):
      isTaken ? "has transferred the leadership to \(node.short)" : "gives up the transfer to \(node.short)"
    case .membershipChangeFailed(_, let verdict): "cannot change the members: \(verdict.traceText ?? "accepted")"
    case .snapshotNeeded(let node): "needs a snapshot for \(node.short)"
    case .snapshotInstalled(let mark): "has installed the \(mark.traceText)"
    case .acknowledgementContradicted(let node, let acknowledged):
      "gets a contradiction from \(node.short), which had acknowledged entry \(acknowledged)"
    case .disputed(let at, let node): "has committed entry \(at), but leader \(node.short) has another one"
    case .diverged(let at, let node): "has diverged from entry \(at): a majority follows \(node.short)"
    case .leaderContradictsItself(let at, let node): "gets contradictory messages from \(node.short) about entry \(at)"
    }
  }
}

extension RaftMessage {
  var traceText: String {
    switch self {
    case .preVote(let request): "pre-vote request, term \(request.term), log ends at \(request.last)"
    case .preVoteReply(let reply):
      reply.isGranted ? "pre-vote granted, term \(reply.term)" : "pre-vote denied, term \(reply.term)"
    case .vote(let request):
      "vote request, term \(request.term), log ends at \(request.last)" + (request.isTransfer ? ", for a transfer" : "")
    case .voteReply(let reply): reply.isGranted ? "vote granted, term \(reply.term)" : "vote denied, term \(reply.term)"
    case .append(let append):
      (append.isProbe ? "probe" : "append") + " after \(append.previous)"
        + (append.entries.isEmpty ? "" : ": \(append.entries.entryTraceText)") + "; committed \(append.committed)"
    case .appendReply(let reply): "received \(reply.received), durable \(reply.durable)"
    case .appendRejection(let rejection): "rejected: no entry \(rejection.rejected), hint \(rejection.hint)"
    case .snapshotChunk(let chunk):
      "\(chunk.mark.traceText): bytes \(chunk.position)..<\(chunk.position + chunk.bytes.count)"
        + (chunk.isLast ? ", last chunk" : "")
    case .snapshotReply(let reply): "received \(reply.received) bytes of the snapshot of \(reply.state)"
    case .heartbeat(let heartbeat): "heartbeat, term \(heartbeat.term); committed \(heartbeat.committed)"
    case .heartbeatReply(let reply):
      "heartbeat reply, term \(reply.term); received \(reply.received), durable \(reply.durable)"
    case .timeoutNow(let term): "timeout now, term \(term)"
    }
  }
}

extension ProposalResult {
  /// The text for the trace, or nil if the proposal was accepted.
  var traceText: String? {
    switch self {
    case .accepted: nil
    case .notLeader(let leader): "rejected: not the leader" + (leader.map { ", \($0.short) is" } ?? "")
    case .noQuorum: "rejected: no majority"
    case .transferring(let node): "rejected: transfer to \(node.short) in progress"
    case .overloaded: "rejected: overloaded"
    }
  }
}

extension MembershipChangeResult {
  var traceText: String? {
    switch self {
    case .accepted: nil
    case .notLeader: "rejected: not the leader"
    case .busy: "rejected: busy"
    case .asking: "waits for replies from the future voters"
    case .unchanged: "rejected: no change"
    case .invalid: "rejected: invalid membership"
    case .behind(let nodes): "rejected: \(nodes.map(\.short).joined(separator: " ")) lack too many entries"
    case .unanswered(let nodes): "rejected: \(nodes.map(\.short).joined(separator: " ")) did not answer"
    }
  }
}

extension TransferResult {
  var traceText: String? {
    switch self {
    case .started: nil
    case .notLeader: "rejected: not the leader"
    case .invalidTarget: "rejected: the target is not another reachable voter"
    case .busy: "rejected: busy"
    }
  }
}

extension TestNode {
  /// The role, the term, and the log as the terms of its entries.
  var traceText: String {
    guard isUp else { return "is down" }
    let log = disk.cached
    let terms = log.entries.map { String($0.term) }.joined(separator: " ")
    let start = log.base == .zero ? "" : "after \(log.base) "
    let vote = machine.vote.map { ", vote \($0.short)" } ?? ""
    let durable = machine.durable == machine.last ? "" : ", durable \(machine.durable)"
    return
      "\(machine.role), term \(machine.term)\(vote); log \(start)[\(terms)]\(durable), committed \(machine.committed)"
  }
}
