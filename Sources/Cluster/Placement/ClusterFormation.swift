public import Core

/// Lets brokers without data agree on one new cluster. Of the brokers with the same settings, the one with the lowest
/// identity proposes a cluster, all others confirm it, and only then do they start shard 0.
///
/// Only the proposer decides: when all members have confirmed, and at most `decisionTimeout` after the proposal. A
/// promise is stored on disk. It is binding until the cluster starts or the proposal is withdrawn, or until the
/// proposer was not seen for `promiseTimeout`, which is much longer than `decisionTimeout`, and there are enough
/// brokers without it.
///
/// One risk remains. If a proposer decides and its process is paused at that moment for longer than `promiseTimeout`,
/// the other brokers may form a second cluster. The first one never gets a majority unless as many new brokers join it.
public struct ClusterFormation: Sendable {
  public static let retryInterval = TimeSpan.milliseconds(500)
  /// How long the broker with the lowest identity waits for an even lower one before it proposes.
  public static let settlingTime = TimeSpan.seconds(2)
  public static let decisionTimeout = TimeSpan.seconds(5)
  public static let promiseTimeout = TimeSpan.seconds(30)

  public let id: NodeID
  public let settings: ClusterFormationSettings
  public private(set) var record: ClusterFormationRecord
  /// While this is false, the broker neither proposes a cluster nor agrees to a new proposal. It can still join one.
  public var mayCreate = true

  private struct Proposal: Sendable {
    let definition: ClusterDefinition
    let deadline: Instant
    var unconfirmed: [NodeID]
  }

  private var random: SeededGenerator
  private var candidates: [ClusterFormationCandidate] = []
  private var proposal: Proposal?
  private var lastRefusal: ClusterFormationRefusalReason?
  /// Since when this broker is the one that should propose.
  private var lowestSince: Instant?
  private var proposerSeenAt: Instant
  private var nextRetryAt: Instant
  /// Members of a cluster that this broker formed and that have not confirmed its start.
  private var unstartedMembers: [NodeID] = []
  /// Set if the proposer restarted before it decided. It then withdraws its proposal.
  private var mustWithdraw: Bool

  /// Creates the state machine. `record` is the content of the data directory; a broker that belongs to a cluster
  /// passes `.formed`.
  public init(
    id: NodeID, settings: ClusterFormationSettings, record: ClusterFormationRecord, seed: UInt64, at now: Instant
  ) {
    precondition(
      (1...ClusterDefinition.maximumMembers).contains(settings.expectedBrokers),
      "the number of expected brokers is outside its limits")
    self.id = id
    self.settings = settings
    self.record = record
    random = SeededGenerator(seed: seed ^ id.value)
    proposerSeenAt = now
    nextRetryAt = now
    mustWithdraw = false
    switch record {
    case .promised(let certificate): mustWithdraw = certificate.members.first == id
    case .formed(let certificate) where certificate.members.first == id:
      unstartedMembers = certificate.members.filter { $0 != id }
    case .formed, .none: break
    }
  }

  /// Updates the list of other brokers that gossip reports as alive.
  public mutating func updateCandidates(
    _ candidates: [ClusterFormationCandidate], at now: Instant, into output: inout ClusterFormationOutput
  ) {
    self.candidates = candidates.filter { $0.id != id }.sorted { $0.id < $1.id }
    tick(at: now, into: &output)
  }

  public mutating func tick(at now: Instant, into output: inout ClusterFormationOutput) {
    switch record {
    case .formed(let certificate): sendStart(certificate, at: now, into: &output)
    case .promised(let certificate):
      if mustWithdraw { return withdraw(certificate, at: now, into: &output) }
      if proposal != nil { return tickProposal(at: now, into: &output) }
      tickPromise(to: certificate, at: now, into: &output)
    case .none: proposeIfReady(at: now, into: &output)
    }
    if now >= nextRetryAt { nextRetryAt = now + Self.retryInterval }
  }

  public mutating func receive(
    _ message: ClusterFormationMessage, from sender: NodeID, at now: Instant, into output: inout ClusterFormationOutput
  ) {
    switch message {
    case .propose(let certificate):
      // No refusal, because the proposer may have heard of the permission first. It asks again.
      guard mayCreate || record != .none else { return }
      if let refusal = refusalReason(for: certificate, from: sender) {
        output.messages.append((sender, .refuse(certificate.cluster, refusal)))
      } else {
        if record != .promised(certificate) { save(.promised(certificate), into: &output) }
        proposerSeenAt = now
        output.messages.append((sender, .confirm(certificate.cluster)))
      }
    case .confirm(let cluster): receiveConfirm(cluster, from: sender, at: now, into: &output)
    case .refuse(let cluster, let reason):
      guard let current = proposal, current.definition.cluster == cluster, current.unconfirmed.contains(sender) else {
        return
      }
      lastRefusal = reason
      withdraw(current.definition, at: now, into: &output)
    case .withdraw(let cluster):
      guard case .promised(let certificate) = record, certificate.cluster == cluster,
        certificate.members.first == sender, sender != id
      else { return }
      save(.none, into: &output)
    case .start(let certificate):
      guard certificate.members.first == sender, certificate.members.contains(id) else { return }
      if record == .promised(certificate) { completeFormation(certificate, into: &output) }
      if record == .formed(certificate) { output.messages.append((sender, .started(certificate.cluster))) }
    case .started(let cluster):
      guard case .formed(let certificate) = record, certificate.cluster == cluster else { return }
      unstartedMembers.removeAll { $0 == sender }
    }
  }

  public var status: ClusterFormationStatus {
    switch record {
    case .formed(let certificate): return .formed(certificate.cluster)
    case .promised(let certificate):
      if let proposal { return .proposing(unconfirmed: proposal.unconfirmed.count, lastRefusal: lastRefusal) }
      return .promised(to: certificate.members[0])
    case .none:
      if let cluster = existingCluster { return .waitingToJoin(cluster) }
      guard mayCreate else { return .waitingForInit }
      let alike = self.matchingBrokers
      guard alike.count >= settings.expectedBrokers else {
        return .waitingForBrokers(
          found: alike.count, expected: settings.expectedBrokers, mismatched: candidates.count + 1 - alike.count)
      }
      return alike[0] == id
        ? .proposing(unconfirmed: settings.expectedBrokers - 1, lastRefusal: lastRefusal)
        : .waitingForProposal(from: alike[0])
    }
  }

  /// The brokers without data that have the same `expectedBrokers`, sorted by identity, including this one.
  private var matchingBrokers: [NodeID] {
    (candidates.filter { $0.cluster == nil && $0.expectedBrokers == settings.expectedBrokers }.map(\.id) + [id])
      .sorted()
  }

  private var existingCluster: ClusterID? { candidates.compactMap(\.cluster).first }

  /// A broker that expects no others does not need to wait for them.
  private var requiredSettlingTime: TimeSpan { settings.expectedBrokers == 1 ? .zero : Self.settlingTime }

  private mutating func save(_ record: ClusterFormationRecord, into output: inout ClusterFormationOutput) {
    self.record = record
    output.record = record
  }

  private mutating func completeFormation(_ certificate: ClusterDefinition, into output: inout ClusterFormationOutput) {
    save(.formed(certificate), into: &output)
    output.formed = certificate
    proposal = nil
  }

  // Proposing.

  private mutating func proposeIfReady(at now: Instant, into output: inout ClusterFormationOutput) {
    let alike = self.matchingBrokers
    guard mayCreate, existingCluster == nil, alike.count >= settings.expectedBrokers, alike[0] == id else {
      lowestSince = nil
      return
    }
    let since = lowestSince ?? now
    lowestSince = since
    guard now - since >= requiredSettlingTime else { return }
    let certificate = ClusterDefinition(
      cluster: ClusterID(random.next()), settings: settings, members: Array(alike.prefix(settings.expectedBrokers)))
    let others = certificate.members.filter { $0 != id }
    proposal = Proposal(definition: certificate, deadline: now + Self.decisionTimeout, unconfirmed: others)
    lowestSince = nil
    save(.promised(certificate), into: &output)
    if others.isEmpty { return completeFormation(certificate, into: &output) }
    for other in others { output.messages.append((other, .propose(certificate))) }
    nextRetryAt = now + Self.retryInterval
  }

  private mutating func tickProposal(at now: Instant, into output: inout ClusterFormationOutput) {
    guard let current = proposal else { return }
    let members = current.definition.members
    let alike = self.matchingBrokers
    // The proposal is invalid if a lower broker appeared, a member disappeared, or a cluster exists already.
    let stands = existingCluster == nil && alike[0] == id && members.allSatisfy(alike.contains)
    guard stands, now < current.deadline else { return withdraw(current.definition, at: now, into: &output) }
    guard now >= nextRetryAt else { return }
    for other in current.unconfirmed { output.messages.append((other, .propose(current.definition))) }
    nextRetryAt = now + Self.retryInterval
  }

  private mutating func receiveConfirm(
    _ cluster: ClusterID, from sender: NodeID, at now: Instant, into output: inout ClusterFormationOutput
  ) {
    if var current = proposal, current.definition.cluster == cluster {
      guard now < current.deadline else { return withdraw(current.definition, at: now, into: &output) }
      current.unconfirmed.removeAll { $0 == sender }
      proposal = current
      guard current.unconfirmed.isEmpty else { return }
      unstartedMembers = current.definition.members.filter { $0 != id }
      completeFormation(current.definition, into: &output)
      for other in unstartedMembers { output.messages.append((other, .start(current.definition))) }
    } else if case .formed(let certificate) = record, certificate.cluster == cluster {
      if certificate.members.contains(sender) { output.messages.append((sender, .start(certificate))) }
    } else {
      output.messages.append((sender, .withdraw(cluster)))
    }
  }

  private mutating func withdraw(
    _ certificate: ClusterDefinition, at now: Instant, into output: inout ClusterFormationOutput
  ) {
    proposal = nil
    mustWithdraw = false
    save(.none, into: &output)
    // Wait as long as before the first proposal, so that the cause can disappear.
    lowestSince = now
    for member in certificate.members where member != id {
      output.messages.append((member, .withdraw(certificate.cluster)))
    }
    nextRetryAt = now + Self.retryInterval
  }

  private mutating func sendStart(
    _ certificate: ClusterDefinition, at now: Instant, into output: inout ClusterFormationOutput
  ) {
    guard !unstartedMembers.isEmpty else { return }
    unstartedMembers.removeAll { member in candidates.contains { $0.id == member && $0.cluster == certificate.cluster }
    }
    guard now >= nextRetryAt else { return }
    for member in unstartedMembers { output.messages.append((member, .start(certificate))) }
  }

  // Confirming.

  private func refusalReason(for certificate: ClusterDefinition, from sender: NodeID) -> ClusterFormationRefusalReason?
  {
    switch record {
    case .formed: return .alreadyInCluster
    case .promised(let other) where other != certificate: return .promisedToAnother
    case .promised, .none: break
    }
    if certificate.members.first != sender || sender == id || !certificate.members.contains(id) { return .malformed }
    if certificate.settings.first.level != settings.first.level { return .levelsDiffer }
    if certificate.settings != settings { return .settingsDiffer }
    if existingCluster != nil { return .clusterExists }
    return matchingBrokers[0] < sender ? .lowerBrokerExists : nil
  }

  private mutating func tickPromise(
    to certificate: ClusterDefinition, at now: Instant, into output: inout ClusterFormationOutput
  ) {
    let proposer = certificate.members[0]
    // A member that has data of this cluster proves that the cluster was formed.
    if candidates.contains(where: { $0.cluster == certificate.cluster }) {
      return completeFormation(certificate, into: &output)
    }
    if candidates.contains(where: { $0.id == proposer }) { proposerSeenAt = now }
    // The proposer may have decided before it disappeared. Its cluster would never get a majority if its members had
    // forgotten it.
    let hasAlternative = existingCluster != nil || matchingBrokers.count >= settings.expectedBrokers
    if hasAlternative, now - proposerSeenAt >= Self.promiseTimeout { return save(.none, into: &output) }
    if now >= nextRetryAt { output.messages.append((proposer, .confirm(certificate.cluster))) }
  }
}
