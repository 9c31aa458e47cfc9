internal import Configuration
internal import Core
internal import EdgeKit
internal import Gossip
internal import JSON
internal import Links
internal import Logging
internal import Placement
internal import ShardAPI

/// Carries out operators' commands to drain, resume or remove a node. A command changes the cluster's membership state,
/// which shard 0 stores. Every node reads that state, and the affected node acts on it.
final class MembershipService {
  static let shard = ShardID(0)
  /// The current value of this topic is the cluster's membership state. Clients cannot publish to system topics.
  private static let membershipTopic = "$tidings/cluster"
  private static let membershipFilter: Filter = {
    do throws(TopicError) { return try Filter(membershipTopic) } catch { preconditionFailure("\(error)") }
  }()
  private static let membershipTicket = Ticket(.membership, 1)

  private let peers: Peers
  /// Sends a request to a shard, through the router of this event loop.
  private let ask: (ShardID, ShardRequest) -> Void
  private var store = MembershipStore()
  private var adminCommands = PendingAdminCommands()
  /// Whether an operator has requested this node to drain or to leave the cluster.
  private var isDrainRequested = false
  private(set) var isLeaving = false

  init(_ peers: Peers, ask: @escaping (ShardID, ShardRequest) -> Void) {
    self.peers = peers
    self.ask = ask
  }

  var state: MembershipState { store.state }
  var currentAsOf: Instant? { store.currentAsOf }
  private var plan: NodePlan { peers.plan }

  func tick() {
    guard plan.hasCluster, !adminCommands.isEmpty || !plan.sharedState.isStopping else { return }
    if let request = store.tick(at: peers.now) { execute(request) }
  }

  private func execute(_ request: MembershipStore.Request) {
    switch request {
    case .read:
      ask(
        Self.shard,
        ShardRequest(
          edge: EdgeLoopID(0), ticket: Self.membershipTicket,
          .read(
            ReadRequest(
              filters: [Self.membershipFilter], start: .current, maximumBytes: MembershipState.maximumLength + 4096))))
    case .write(let bytes, let head):
      let batch = PublishBatch()
      var draft = RecordDraft()
      draft.flags = .retain
      draft.encode(topic: Self.membershipTopic, payload: bytes.withUnsafeBytes { [UInt8]($0) }, into: &batch.records)
      batch.entries = [PublishEntry(ticket: Self.membershipTicket, length: batch.records.count, expectedHead: head)]
      ask(Self.shard, .publish(batch, from: EdgeLoopID(0)))
    }
  }

  /// Handles the part of a reply that belongs to a request of this service, and returns the rest.
  func consume(_ reply: ShardReply) -> ShardReply? {
    guard store.hasRequestInFlight else { return reply }
    switch reply {
    case .read(let reply) where reply.ticket == Self.membershipTicket:
      handleRead(reply)
      return nil
    case .published(let shard, var results):
      // One reply contains the results of all publishers of this event loop.
      if let index = results.firstIndex(where: { $0.ticket == Self.membershipTicket }) {
        handleWrite(results.remove(at: index).outcome)
      }
      return .published(shard, results)
    default: return reply
    }
  }

  private func handleRead(_ reply: ReadReply) {
    switch reply.result {
    case .failure(.split): execute(.read)
    case .failure(let refusal): finish(store.handleRead(.failure(MembershipReadError(Self.explanation(of: refusal)))))
    case .success(let page) where page.isBehind:
      finish(store.handleRead(.failure(MembershipReadError(Self.explanation(of: .noQuorum)))))
    case .success(let page):
      var found: (offset: Offset, bytes: Bytes)?
      for piece in page.pieces {
        piece.withUnsafeBytes { memory in
          for record in RecordSequence(trusting: memory) { found = (record.offset, Bytes(Array(record.payload))) }
        }
      }
      finish(store.handleRead(.success(found)))
    }
  }

  private func handleWrite(_ outcome: PublishResult.Outcome) {
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _): finish(store.handleWrite(.accepted(offset)))
    case .refused(.headMoved): finish(store.handleWrite(.conflict))
    case .refused(let refusal): finish(store.handleWrite(.failed(Self.explanation(of: refusal))))
    }
  }

  private static func explanation(of refusal: ShardError) -> String {
    switch refusal {
    case .noQuorum, .electing, .notLeader:
      "shard 0, which stores the cluster's membership, has no leader at the moment; try again"
    case .unknownOutcome: "it is unknown whether the cluster has stored the command; check the status, or try again"
    default: "shard 0, which stores the cluster's membership, cannot be used: \(refusal)"
    }
  }

  private func finish(
    _ step: (want: MembershipStore.Request?, answers: [(tag: UInt64, answer: MembershipStore.CommandResult)])
  ) {
    for (tag, answer) in step.answers { sendResult(answer, to: tag) }
    if let request = step.want { execute(request) }
    if store.isLoaded { applyState() }
  }

  // MARK: Commands from operators

  func runAdminCommand(_ request: AdminCommand, on name: String, for page: ResponseTicket) {
    func refuse(_ kind: Problem.Kind, _ detail: String) {
      peers.post(.adminResult(page, .failure(Problem(kind, detail))), page.loopIndex)
    }
    var known =
      peers.members.map {
        (id: $0.id, name: $0.profile.name, isBroker: $0.profile.role.ownsShards, isLive: $0.status.isLive)
      }
      + [(id: plan.node, name: plan.configuration.name, isBroker: plan.clusterPlan.isBroker, isLive: true)]
    // The report of a new node can arrive before the news that it is a member. The status lists it already.
    for report in peers.reports.fresh(at: peers.now) where !known.contains(where: { $0.id == report.node }) {
      if let description = report.description {
        known.append((report.node, description.name, description.isBroker, true))
      }
    }
    known += peers.absentVoters.map { ($0.id, $0.name ?? $0.id.description, true, false) }
    var matches = known.filter { $0.id.description == name }
    if matches.isEmpty {
      matches = known.filter { $0.name == name }
      // A node that has left or was replaced needs no command, so its name means its successor.
      let predecessors = peers.members.filter { $0.profile.name == name && peers.isPredecessor($0) }.map(\.id)
      let remaining = matches.filter { !state.removed.contains($0.id) && !predecessors.contains($0.id) }
      if !remaining.isEmpty { matches = remaining }
      // A broker that has replaced a lost one often has its name. The lost one is then removed by its identity.
      if matches.contains(where: \.isLive) { matches = matches.filter(\.isLive) }
    }
    guard let node = matches.first else {
      return refuse(
        .notFound, "No node of this cluster has the name or identity '\(name)'. GET /v1/cluster lists all nodes.")
    }
    guard matches.count == 1 else {
      let choices = matches.map { "\($0.id) (\($0.isLive ? "running" : "not running"))" }.joined(separator: ", ")
      return refuse(
        .conflict,
        "The name '\(name)' matches \(matches.count) nodes, so nothing was changed. Use an identity instead: \(choices)."
      )
    }
    // Placement gives no replica to a broker whose disk does not work.
    var unhealthy = Set(peers.reports.fresh(at: peers.now).filter { $0.health.disk != .works }.map(\.node))
    if plan.sharedState.health.reported.disk != .works { unhealthy.insert(plan.node) }
    let successors = known.filter { $0.isBroker && $0.isLive && $0.id != node.id && !unhealthy.contains($0.id) }.map(
      \.id)
    let command: MembershipCommand =
      switch request {
      case .drain: .drain(node.id)
      case .resume: .resume(node.id)
      case .leave(let isConfirmed):
        .leave(
          node.id, successors: node.isBroker ? successors : nil, keepingReplicas: isConfirmed ? nil : plan.replicas)
      }
    submit(command, for: PendingAdminCommands.Entry(page: page, command: request, node: node.id, name: node.name))
  }

  func submit(_ command: MembershipCommand, for entry: PendingAdminCommands.Entry?) {
    let tag = adminCommands.add(entry)
    guard !store.submit(command, tag: tag, at: peers.now) else { return }
    sendResult(.failed("too many commands are waiting; try again later"), to: tag)
  }

  private func sendResult(_ commandResult: MembershipStore.CommandResult, to tag: UInt64) {
    guard let command = adminCommands.remove(tag) else { return }
    let result: Result<Bytes, Problem>
    switch commandResult {
    case .done:
      result = .success(
        .object { json in
          json.member("node", command.node.description)
          json.member("name", command.name)
          json.member("command", command.command.name)
        })
    case .refused(let refusal):
      let reason = refusal.describe { _ in command.name }
      if case .costsReplicas = refusal {
        result = .failure(Problem(.preconditionFailed, "This needs your confirmation: \(reason)."))
      } else {
        result = .failure(Problem(.conflict, "The command is not possible: \(reason)."))
      }
    case .failed(let reason): result = .failure(Problem(.unavailable, "The command was not confirmed: \(reason)."))
    }
    peers.post(.adminResult(command.page, result), command.page.loopIndex)
  }

  // MARK: Commands for this node

  private func applyState() {
    if state.removed.contains(plan.node) {
      if isLeaving { return plan.sharedState.leftCluster() }
      return plan.sharedState.failed(
        "This node has left its cluster permanently, and its data can no longer be used."
          + " Start it with an empty data directory to add it as a new node.")
    }
    isLeaving = state.leaving.contains(plan.node)
    let mustDrain = isLeaving || state.draining.contains(plan.node)
    guard mustDrain != isDrainRequested, !plan.sharedState.isStopping else { return }
    isDrainRequested = mustDrain
    plan.log.info(
      mustDrain ? "draining" : "resumed",
      isLeaving
        ? "An operator is removing this node from the cluster. It hands over its shards and clients, then stops."
        : mustDrain
          ? "An operator is draining this node. It hands over its leaderships and asks its clients to reconnect elsewhere. It keeps running."
          : "This node is back in service.")
    plan.sharedState.setDraining(mustDrain)
    peers.announceProfile()
    peers.postToAll(mustDrain ? .handOff(over: plan.configuration.drainWindow) : .resume)
  }
}

/// Commands from the HTTP API that have no result yet.
struct PendingAdminCommands {
  struct Entry {
    let page: ResponseTicket
    let command: AdminCommand
    let node: NodeID
    let name: String
  }

  private var entries: [UInt64: Entry] = [:]
  private var nextTag: UInt64 = 1

  var isEmpty: Bool { entries.isEmpty }

  /// nil stands for a command of the node itself, for which no client waits.
  mutating func add(_ entry: Entry?) -> UInt64 {
    defer { nextTag += 1 }
    entries[nextTag] = entry
    return nextTag
  }

  mutating func remove(_ tag: UInt64) -> Entry? { entries.removeValue(forKey: tag) }
}
