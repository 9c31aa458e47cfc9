import Core
import Journal
import FeatureKit
import Presence
import Raft
import ShardAPI
import Testing

@testable import Replica

/// Several replicas of one shard in one thread. The test controls their disks and the network between them.
final class ReplicaGroupHarness {
  final class Member {
    let node: NodeID
    let edges = TestEdges()
    var disk = FaultyDisk()
    var replica: ShardReplica?
    var batches: [DiskBatch] = []
    var reads: [ReplicaRead] = []
    var replies: [AddressedReply] = []
    var facts: [ReplicaFact] = []
    var output = ReplicaOutput()
    /// The disk does nothing.
    var isStalled = false
    /// The thread for `BackgroundWork` does nothing.
    var isBusy = false
    var hasStarted = false

    init(_ node: NodeID) { self.node = node }
    var isUp: Bool { query { _ in true } ?? false }
    var isServing: Bool { query { $0.role.isServing } ?? false }
    var committed: Offset { query { $0.committed } ?? .zero }
    var lastAppended: Offset { query { $0.store.lastAppended } ?? .zero }
    var first: Offset { query { $0.first } ?? .zero }
    var voters: [NodeID] { query { $0.status.raft.membership.voters } ?? [] }

    var present: Int { query { $0.gauges[presenceFeature.gauges[0], default: 0] } ?? 0 }

    private func query<Value>(_ body: (ShardReplica) -> Value) -> Value? {
      guard let replica = replica.take() else { return nil }
      let answer = body(replica)
      self.replica = consume replica
      return answer
    }
  }

  var members: [Member]
  var now = Instant.zero
  var wall = WallTime(milliseconds: 1_000_000)
  var isTimeUsable = true
  var random: SeededGenerator
  /// Messages in transit.
  var network: [(from: NodeID, message: AddressedReplicaMessage)] = []
  /// Nodes that can neither send nor receive.
  var cut: Set<NodeID> = []
  /// How many percent of the messages are lost.
  var loss = 0
  private let change: (inout ReplicaSettings) -> Void
  private let founders: Membership
  private var lastTicket: UInt64 = 0

  init(_ count: Int, joining: Int = 0, seed: UInt64 = 1, _ change: @escaping (inout ReplicaSettings) -> Void = { _ in })
    throws
  {
    random = SeededGenerator(seed: seed)
    members = (1...count + joining).map { Member(NodeID(UInt64($0))) }
    founders = Membership(voters: (1...count).map { NodeID(UInt64($0)) })
    self.change = change
    for member in members { try start(member) }
  }

  func start(_ member: Member) throws {
    var settings = ReplicaSettings(shard: Harness.shard, node: member.node)
    settings.isClustered = true
    settings.largestStateInTurn = 0
    settings.features = Harness.features
    // As on a node, only the first start knows the founders.
    settings.members = founders.contains(member.node) && !member.hasStarted ? founders : Membership(voters: [])
    member.hasStarted = true
    change(&settings)
    member.replica = try ReplicaOpener.open(
      settings, journal: Harness.smallJournal, disk: &member.disk, seed: random.next(), at: now, into: &member.output)
    collect(member)
  }

  /// Ends the process. With `powerOff`, the disk loses what was not synced.
  func stop(_ member: Member, powerOff: Bool = false) {
    member.replica = nil
    member.batches = []
    member.reads = []
    member.output.removeAll()
    if powerOff { member.disk.crash(&random) }
  }

  private func collect(_ member: Member) {
    #expect(member.output.disk.facts.isEmpty)
    member.batches += member.output.disk.batches
    member.reads += member.output.reads
    member.replies += member.output.replies
    member.facts += member.output.facts
    for message in member.output.messages { network.append((member.node, message)) }
    member.output.removeAll()
  }

  private func member(_ node: NodeID) -> Member { members[Int(node.value) - 1] }
  var leader: Member? { members.first { $0.isServing && !cut.contains($0.node) } }

  /// Simulates ten milliseconds.
  func step() {
    now = now + .milliseconds(10)
    wall.milliseconds += 10
    for member in members where member.isUp { member.replica!.listen(for: .milliseconds(10)) }
    let arriving = network
    network = []
    for (from, addressed) in arriving {
      let to = member(addressed.to)
      guard to.isUp, !cut.contains(from), !cut.contains(addressed.to), random.below(100) >= loss else { continue }
      to.replica!.receive(addressed.message, from: from, at: now, into: &to.output)
      collect(to)
    }
    for member in members where member.isUp {
      if !member.isStalled { serveDisk(member) }
      if !member.isBusy { runBackgroundWork(member) }
      for heartbeat in member.edges.heartbeats(for: member.replica!) { receive(heartbeat, at: member) }
      member.replica!.isTimeUsable = isTimeUsable
      member.replica!.tick(at: now, wall: wall, into: &member.output)
      while member.replica!.hasQueuedReads { member.replica!.continueRead(at: now, wall: wall, into: &member.output) }
      member.replica!.endTurn(at: now, wall: wall, into: &member.output)
      collect(member)
    }
  }

  private func runBackgroundWork(_ member: Member) {
    for work in member.replica!.removeBackgroundWork() {
      work.run()
      member.replica!.finish(work, at: now, into: &member.output)
      collect(member)
    }
  }

  private func serveDisk(_ member: Member) {
    let batches = member.batches
    member.batches = []
    for batch in batches {
      var failure: DiskError?
      for operation in batch.operations where failure == nil {
        do throws(DiskError) { try member.disk.perform(operation) } catch { failure = error }
      }
      if let failure {
        member.replica!.failed(batch.ticket, failure, at: now, into: &member.output)
      } else {
        member.replica!.completed(batch.ticket, at: now, into: &member.output)
      }
      collect(member)
    }
    let reads = member.reads
    member.reads = []
    for read in reads {
      let result = read.plan.perform(on: &member.disk)
      member.replica!.readCompleted(read.ticket, result, at: now, wall: wall, into: &member.output)
      collect(member)
    }
  }

  /// Runs until the condition is true. Returns false if that takes more than a simulated minute.
  @discardableResult func run(until holds: () -> Bool) -> Bool {
    for _ in 0..<6000 {
      if holds() { return true }
      step()
    }
    return holds()
  }

  func run(milliseconds: Int) { for _ in 0..<milliseconds / 10 { step() } }

  func elect() throws -> Member {
    run { leader != nil }
    return try #require(leader)
  }

  @discardableResult func publish(
    _ payload: String, topic: String = "t", key: String = "", ifStored: String? = nil,
    as attempt: BatchAttempt = BatchAttempt(), at member: Member
  ) -> Ticket {
    let batch = PublishBatch()
    let record = RecordDraft()
    record.encode(topic: topic, key: key, payload: Array(payload.utf8), into: &batch.records)
    lastTicket += 1
    batch.entries.append(
      PublishEntry(ticket: Ticket(lastTicket), length: batch.records.count, expectedHead: nil, wantsAnswer: true))
    batch.entries[0].predecessor = ifStored.map { batch.addPredecessor(Bytes($0)) }
    var request = ShardRequest.publish(batch, from: EdgeLoopID(1))
    request.attempt = attempt
    receive(request, at: member)
    return Ticket(lastTicket)
  }

  func receive(_ request: ShardRequest, at member: Member) {
    for each in member.edges.wrap(request, for: member.replica!) {
      member.replica!.receive(each, at: now, wall: wall, into: &member.output)
    }
    collect(member)
  }

  /// A member's reply to a presence request.
  func ask(_ operation: PresenceOperation, from edge: EdgeLoopID = EdgeLoopID(1), at member: Member) -> Result<
    PresenceAnswer, ShardError
  >? {
    lastTicket += 1
    let routing: FeatureRequest.Routing = if case .report = operation { .attached } else { .repeated }
    let request = ShardRequest(edge: edge, ticket: Ticket(lastTicket), .feature(FeatureRequest(operation, routing)))
    receive(request, at: member)
    for reply in member.replies.compactMap({ FeatureAnswer<PresenceAnswer>($0.reply) })
    where reply.ticket == request.ticket {
      return reply.result
    }
    return member.replies.detachments[edge.value].map { .failure($0) }
  }

  func outcome(of ticket: Ticket, at member: Member) -> PublishResult.Outcome? {
    for reply in member.replies {
      if case .published(_, let results) = reply.reply, let result = results.first(where: { $0.ticket == ticket }) {
        return result.outcome
      }
    }
    return nil
  }

  /// Publishes a message with one key until a leader acknowledges it. Returns its offset.
  func publishUntilAccepted(_ payload: String) throws -> Offset {
    for _ in 0..<50 {
      let leader = try elect()
      let ticket = publish(payload, key: payload, at: leader)
      run { outcome(of: ticket, at: leader) != nil || !leader.isServing }
      if case .accepted(let offset, _)? = outcome(of: ticket, at: leader) { return offset }
      if case .duplicate(let offset, _)? = outcome(of: ticket, at: leader) { return offset }
    }
    throw DiskError(.failed, operation: "publish \(payload)")
  }

  /// Whether all running replicas have committed everything, up to the newest entry.
  var isLevel: Bool {
    let running = members.filter(\.isUp)
    return Set(running.map(\.committed) + running.map(\.lastAppended)).count == 1 && leader != nil
  }

  /// All committed messages of a replica, as its leader would return them.
  func contents(of member: Member, matching filter: String = "#", from start: ReadStart = .earliest) throws -> [Seen] {
    let read = ReadRequest(filters: [try Filter(filter)], start: start, maximumBytes: 1 << 30)
    return Seen.all(try answer(to: read, at: member).get().pieces)
  }

  func answer(to read: ReadRequest, at member: Member) throws -> Result<ReadReply.Page, ShardError> {
    let request = ShardRequest(edge: EdgeLoopID(9), ticket: Ticket(1 << 40), .read(read))
    member.replies = []
    member.replica!.receive(request, at: now, wall: wall, into: &member.output)
    collect(member)
    var result: Result<ReadReply.Page, ShardError>?
    run {
      for case .read(let reply) in member.replies.map(\.reply) { result = reply.result }
      return result != nil
    }
    return try #require(result)
  }

  func removeFacts(_ member: Member) -> [ReplicaFact] {
    defer { member.facts = [] }
    return member.facts
  }
}
