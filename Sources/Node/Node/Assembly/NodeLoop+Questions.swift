internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Placement
internal import ShardAPI
internal import Wire

/// A `ClusterQuestion` of this event loop that waits for answers.
struct PendingQuestion {
  let number: UInt64
  let account: AccountID
  let deadline: Instant
  /// The nodes that have not answered completely, and how many of their event loops have.
  var outstanding: [(node: NodeID, name: String, answered: Int)] = []
  var answers = ClusterAnswers<Bytes>()
  let then: (Result<ClusterAnswers<Bytes>, Problem>) -> Void
}

/// Asks all event loops of the cluster, and answers their questions.
extension NodeLoop {
  func ask(
    tag: UInt8, _ question: Bytes, of nodes: Set<String>?, for account: AccountID,
    then: @escaping (Result<ClusterAnswers<Bytes>, Problem>) -> Void
  ) {
    // All anonymous clients have one share, because an attacker can have many IP addresses.
    func own() -> Int {
      pendingQuestions.count { account.isAnonymous ? $0.account.isAnonymous : $0.account == account }
    }
    guard AccountID.hasRoom(used: pendingQuestions.count, own: own(), limit: QuestionLimits.pending) else {
      return then(.failure(Problem(.unavailable, "Too many requests are waiting for other nodes. Try again later.")))
    }
    // A random number, because an answer can arrive after this node has restarted.
    var pending = PendingQuestion(
      number: plan.machine.randomNumber(), account: account, deadline: loop.now + QuestionLimits.timeout, then: then)
    for (node, name, status) in knownNodes where !status.hasEnded && nodes?.contains(name) != false {
      guard status != .dead else {
        pending.answers.addMissing(name)
        continue
      }
      pending.outstanding.append((node, name, 0))
      let message = QuestionMessage(
        asker: plan.node, loop: UInt16(index), number: pending.number, asked: node,
        content: .question(tag: tag, question))
      send(.routeQuestion(message), to: 0)
    }
    pendingQuestions.append(pending)
  }

  /// The nodes that the status lists. The report of a new node can arrive before the news that it is a member.
  private var knownNodes: [(node: NodeID, name: String, status: PeerView.Status)] {
    let peers = plan.sharedState.peers
    var nodes =
      [(plan.node, plan.configuration.name, PeerView.Status.alive)]
      + peers.members.map { ($0.node, $0.name, $0.status) }
    let members = Set(nodes.map(\.0))
    for report in peers.reports where !members.contains(report.node) {
      if let name = report.description?.name { nodes.append((report.node, name, .alive)) }
    }
    return nodes
  }

  func receive(_ message: QuestionMessage) {
    if case .question(let tag, let question) = message.content {
      return edge.answer(tag: tag, question) { [unowned self] answer in
        send(
          .routeQuestion(message.reply(answer.map { .answer(loops: UInt16(plan.loopCount), $0) } ?? .failure)), to: 0)
      }
    }
    guard let at = pendingQuestions.firstIndex(where: { $0.number == message.number }),
      let asked = pendingQuestions[at].outstanding.firstIndex(where: { $0.node == message.asked })
    else { return }
    let name = pendingQuestions[at].outstanding[asked].name
    if case .answer(let loops, let answer) = message.content {
      pendingQuestions[at].answers.all.append((name, answer))
      pendingQuestions[at].outstanding[asked].answered += 1
      guard pendingQuestions[at].outstanding[asked].answered >= loops else { return }
    } else {
      pendingQuestions[at].answers.addMissing(name)
    }
    pendingQuestions[at].outstanding.remove(at: asked)
    if pendingQuestions[at].outstanding.isEmpty { finishQuestion(at: at) }
  }

  /// Runs with every tick.
  func finishDueQuestions() {
    while let at = pendingQuestions.firstIndex(where: { $0.outstanding.isEmpty || $0.deadline <= loop.now }) {
      finishQuestion(at: at)
    }
  }

  private func finishQuestion(at index: Int) {
    var question = pendingQuestions.remove(at: index)
    for node in question.outstanding { question.answers.addMissing(node.name) }
    question.then(.success(question.answers))
  }
}
