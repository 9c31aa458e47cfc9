internal import Core
internal import FeatureKit
internal import ShardAPI

/// The leader's state for one attached edge. All times are measured by `ShardContext.listeningTime`.
final class AttachedEdge {
  private static let secondGrace = TimeSpan.milliseconds(400)

  /// Nil while the edge has no attachment.
  var address: EdgeLoopID?
  var nextRequest: Attachment.Stamp
  var nextPush: Attachment.Stamp
  /// The bytes of pushes that the edge has not acknowledged, and the bytes that it has not yet been asked to
  /// acknowledge.
  var unconfirmedBytes = 0
  var unaskedBytes = 0
  var hasReported = false
  /// When the edge's next heartbeat is due, or when its link closed. Each feature's grace period starts at this time.
  var missedAt: RunningInstant
  /// The tags of the grace periods that are over.
  var lostFor: [FeatureTag] = []
  /// Whether the edge was attached to an earlier leader and has not reported to this one yet.
  var isAwaited = false
  /// The grace periods for which an earlier leader had already declared the edge lost.
  var lostBefore: [FeatureTag] = []
  /// The edge's entry in the `EdgeList`, whether committed or only proposed.
  var listed: EdgeList.Entry?

  init(_ identity: EdgeIdentity, missedAt: RunningInstant) {
    nextRequest = Attachment.Stamp(edge: identity)
    nextPush = nextRequest
    self.missedAt = missedAt
  }

  var identity: EdgeIdentity { nextRequest.edge }
  var entry: EdgeList.Entry {
    EdgeList.Entry(identity, lostFor: lostFor.count > lostBefore.count ? lostFor : lostBefore)
  }

  /// Whether the edge should now be declared lost for this grace period.
  ///
  /// If an earlier leader has already done so, the edge has probably stopped, and each leadership transfer of a rolling
  /// restart would wait out the full grace period again. But that leader may have been the only broker that the edge
  /// could not reach, so the edge still gets 400 ms.
  func isOverdue(for grace: FeatureTag, of span: TimeSpan, at now: RunningInstant) -> Bool {
    !lostFor.contains(grace) && now - missedAt >= (lostBefore.contains(grace) ? Self.secondGrace : span)
  }
}

/// The leader's side of the attachments of all edges. See `Attachment`.
struct Attachments {
  var leadsSince = RunningInstant.zero
  /// The tags of the grace periods in which this leader still waits for edges.
  var unsettled: [FeatureTag] = []
  private(set) var edges: [AttachedEdge] = []
  private var byIdentity: [EdgeIdentity: AttachedEdge] = [:]

  subscript(identity: EdgeIdentity) -> AttachedEdge? { byIdentity[identity] }

  mutating func add(_ identity: EdgeIdentity, missedAt: RunningInstant) -> AttachedEdge {
    let edge = AttachedEdge(identity, missedAt: missedAt)
    edges.append(edge)
    byIdentity[identity] = edge
    return edge
  }

  mutating func remove(_ edge: AttachedEdge) {
    edges.removeAll { $0 === edge }
    byIdentity[edge.identity] = nil
  }
}

extension ReplicaFeatureHost {
  /// The setting `edge-timeout` extends the long grace periods, after which clients are announced as gone. The short ones
  /// only move work to other edges, which should not wait.
  private func span(of grace: GracePeriod) -> TimeSpan {
    let usual = ClusterSettings.edgeTimeoutRange.lowerBound
    guard grace.span >= usual else { return grace.span }
    return .milliseconds(grace.span.milliseconds + role.store.cluster.edgeTimeout.milliseconds - usual.milliseconds)
  }

  // MARK: For features

  func contact(with identity: EdgeIdentity, for feature: FeatureTag) -> EdgeContact {
    guard let edge = features.attachments[identity] else {
      // An edge is missing in the list if the disk was full when it attached.
      let grace = features.graces.first { $0.grace.tag == feature }.map { span(of: $0.grace) } ?? .zero
      return listeningTime - features.attachments.leadsSince < grace ? .absent : .lost
    }
    guard edge.address != nil else { return edge.lostFor.contains(feature) ? .lost : .absent }
    return edge.hasReported && edge.unconfirmedBytes < Attachment.windowBytes ? .ready : .busy
  }

  func isSettled(_ feature: FeatureTag) -> Bool {
    role.isServing && !features.attachments.unsettled.contains(feature)
  }

  func push(_ value: some FeatureValue, pieces: [Bytes], to identity: EdgeIdentity) {
    guard let edge = features.attachments[identity], let address = edge.address else { return }
    send(.push(value, pieces: pieces, from: shard, stamp: edge.nextPush.advance()), to: address)
    let bytes = pieces.reduce(value.pushedBytes) { $0 + $1.count }
    edge.unconfirmedBytes += bytes
    edge.unaskedBytes += bytes
    guard edge.unaskedBytes >= Attachment.windowBytes / 4 else { return }
    let asked = UInt32(clamping: exchange(&edge.unaskedBytes, with: 0))
    push(Attachment.Signal.heartbeat(receivedBytes: asked), pieces: [], to: identity)
  }

  // MARK: Requests

  /// Checks the request's stamp, and handles the attachment's own signals. Returns true if the request is next in
  /// sequence and should go to its feature.
  func admit(_ request: FeatureRequest, _ stamp: Attachment.Stamp, from address: EdgeLoopID) -> Bool {
    let known = features.attachments[stamp.edge]
    known?.missedAt = listeningTime + Attachment.heartbeatInterval
    // One that does not decode is refused like a request to an unknown feature.
    let signal = request.feature == .attachment ? try? request.message.decode(as: Attachment.Signal.self) : nil
    if signal == .attach, stamp.generation >= (known?.nextRequest.generation ?? 0) {
      attach(stamp, at: address)
      return false
    }
    guard let edge = known, edge.address == address, stamp == edge.nextRequest else {
      send(.detached(stamp, refusal(unless: .leading) ?? .electing, from: shard), to: address)
      return false
    }
    _ = edge.nextRequest.advance()
    switch signal {
    case .heartbeat(let bytes):
      edge.unconfirmedBytes = max(0, edge.unconfirmedBytes - Int(bytes))
      push(Attachment.Signal.heartbeat(receivedBytes: 0), pieces: [], to: edge.identity)
    case .reportBegins: announce(.attached(edge.identity))
    case .reportEnds:
      edge.hasReported = true
      edge.isAwaited = false
      announce(.reported(edge.identity))
      settle()
    case .attach, nil: return true
    }
    return false
  }

  private func attach(_ stamp: Attachment.Stamp, at address: EdgeLoopID) {
    // A leader that would refuse the requests must not make the edge report everything, again and again.
    if let refusal = refusal(unless: .upToDate) ?? role.consensusRefusal(), refusal.isRetryable {
      return send(.detached(stamp, refusal, from: shard), to: address)
    }
    let due = listeningTime + Attachment.heartbeatInterval
    let edge = features.attachments[stamp.edge] ?? features.attachments.add(stamp.edge, missedAt: due)
    edge.address = address
    edge.nextPush = stamp
    edge.nextRequest = stamp
    _ = edge.nextRequest.advance()
    edge.unconfirmedBytes = 0
    edge.unaskedBytes = 0
    edge.hasReported = false
    edge.lostFor = []
    edge.lostBefore = []
    func confirm() {
      guard features.attachments[stamp.edge]?.nextPush.generation == stamp.generation else { return }
      push(Attachment.Signal.attach, pieces: [], to: stamp.edge)
    }
    if edge.listed == edge.entry, tables[EdgeList.self].entries.contains(edge.entry) { return confirm() }
    // If this leader fails, the next one must wait for the edge before it declares its clients gone. So the edge is in
    // the log before it is confirmed. If a full disk refuses that, it is confirmed anyway, so that it can serve.
    list(edge, then: confirm)
  }

  private func list(_ edge: AttachedEdge, then: @escaping () -> Void = {}) {
    edge.listed = edge.entry
    _ = propose(.value(EdgeList.Command.set(edge.entry)), of: .attachment, for: .client, paidBy: .node) { result in
      if result.refusal != nil { edge.listed = nil }
      then()
    }
  }

  // MARK: Beginning and end

  func awaitEdges() {
    let now = listeningTime
    features.attachments.leadsSince = now
    features.attachments.unsettled = features.graces.map(\.grace.tag)
    for entry in tables[EdgeList.self].entries {
      let edge = features.attachments.add(entry.edge, missedAt: now)
      edge.isAwaited = true
      edge.lostBefore = entry.lostFor
      edge.listed = entry
    }
    announce(.leads)
    settle()
  }

  func detachAll(_ reason: ShardError) {
    for edge in exchange(&features.attachments, with: Attachments()).edges { detach(edge, reason) }
  }

  private func detach(_ edge: AttachedEdge, _ reason: ShardError) {
    if let address = edge.address.take() { send(.detached(edge.nextPush, reason, from: shard), to: address) }
  }

  func linkClosed(_ address: EdgeLoopID) {
    for edge in features.attachments.edges where edge.address == address {
      edge.address = nil
      edge.missedAt = min(edge.missedAt, listeningTime)
    }
  }

  func tickAttachments() {
    let now = listeningTime
    for edge in features.attachments.edges {
      if edge.listed != edge.entry, mayPropose { list(edge) }
      if now - edge.missedAt >= Attachment.timeout { detach(edge, .electing) }
      guard edge.address == nil else { continue }
      for (feature, grace) in features.graces where edge.isOverdue(for: grace.tag, of: span(of: grace), at: now) {
        edge.lostFor.append(grace.tag)
        tell(feature, .lost(edge.identity), after: grace)
      }
      guard edge.lostFor.count == features.graces.count else { continue }
      features.attachments.remove(edge)
      // If this is refused, the next leader waits for the edge once more, and removes it.
      _ = propose(.value(EdgeList.Command.remove(edge.identity)), of: .attachment, for: .client, paidBy: .node) { _ in }
    }
    settle()
  }

  private func settle() {
    guard !features.attachments.unsettled.isEmpty else { return }
    let overdue = listeningTime - (features.attachments.leadsSince + Attachment.timeout)
    for (feature, grace) in features.graces where !isSettled(grace.tag) {
      let awaitsEdge = features.attachments.edges.contains { $0.isAwaited && !$0.lostFor.contains(grace.tag) }
      // An edge that never finishes its report must not stop the feature.
      guard !awaitsEdge || overdue >= span(of: grace) else { continue }
      features.attachments.unsettled.removeAll { $0 == grace.tag }
      tell(feature, .settled, after: grace)
    }
  }

  /// Tells each feature that remembers edges, once.
  private func announce(_ event: EdgeEvent) {
    for (feature, grace) in features.graces where grace.tag == feature { tell(feature, event, after: grace) }
  }

  private func tell(_ feature: FeatureTag, _ event: EdgeEvent, after grace: GracePeriod) {
    features.wakeAll()
    features[feature]?.receive(event, after: grace, on: self)
  }
}
