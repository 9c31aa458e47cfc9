public import Core
public import ShardAPI

/// Sends the requests of one edge event loop to the leader of each shard, and returns the replies.
///
/// ```
///  edge ── submit ─▶ ┌───────────┐ ── sends ──▶ broker      new leader, lost link or no reply:
///                    │ per shard │                          sent again, elsewhere, with the same key
///  edge ◀─ replies ─ └───────────┘ ◀─ receive ─ broker
/// ```
///
/// Each request gets exactly one reply, unless it is withdrawn. A publish that is sent again does not change: its record has a key by which the
/// shard recognises the duplicate. Waiting requests are limited in size, number and time, and refused beyond these
/// limits. Only readers wait longer, as long as their shard returns pages.
///
/// The router belongs to its edge's event loop and uses no clock and no socket.
public struct ShardRouter: ~Copyable {
  public var settings: RouterSettings
  let address: EdgeLoopID
  /// The map of the edge, and the newest known one.
  var map: ShardMap
  public internal(set) var newestMap: ShardMap
  /// Announcements of shards from an epoch that the edge has not reached yet.
  var earlyReplies: [(reply: ShardReply, broker: NodeID)] = []
  let identity: EdgeIdentity
  private var nextHeartbeat = Instant.zero
  var routes: [ShardRoute]
  /// The connected brokers.
  var brokers: [NodeID] = []
  var random: SeededGenerator
  private var lastSilentTicket: UInt32 = 0
  /// The last `BatchAttempt.number`. It begins at random, so that a shard takes no earlier router's number for it.
  private var lastAttempt: UInt64
  private var arePagesPaused = false
  /// Shards that may have something to send.
  var scheduled: [Int] = []
  public internal(set) var counters = RouterCounters()

  public init(
    of identity: EdgeIdentity, at address: EdgeLoopID, map: ShardMap, settings: RouterSettings = RouterSettings(),
    seed: UInt64
  ) {
    self.identity = identity
    self.settings = settings
    self.address = address
    self.map = map
    newestMap = map
    routes = map.all.map { ShardRoute(shard: $0, in: map) }
    random = SeededGenerator(seed: seed)
    lastAttempt = identity.value >> 1
  }

  /// Whether `flush(at:into:)` may have something to send.
  public var needsFlush: Bool { !scheduled.isEmpty }

  /// Whether a broker is connected.
  public var hasReachableBroker: Bool { !brokers.isEmpty }

  /// The presumed leader of a shard.
  public func leader(of shard: ShardID) -> NodeID? { routes[shard.index].leader }

  /// See `ShardTransport.pausePages`.
  public mutating func pausePages(_ isPaused: Bool) {
    arePagesPaused = isPaused
    for index in routes.indices where !isPaused && routes[index].reads != .sent { schedule(index) }
  }

  // MARK: Brokers

  /// Adds a broker that is now connected.
  public mutating func brokerConnected(_ broker: NodeID) {
    guard !brokers.contains(broker) else { return }
    brokers.append(broker)
    for index in routes.indices {
      // The broker may complete a quorum, so publishes wait for an election again.
      routes[index].clearLeaderless()
      schedule(index)
    }
  }

  /// Removes a broker whose connection was lost. It will not answer the requests that it has received.
  public mutating func brokerDisconnected(_ broker: NodeID, at now: Instant, into output: inout RouterOutput) {
    guard let position = brokers.firstIndex(of: broker) else { return }
    brokers.remove(at: position)
    for index in routes.indices {
      routes[index].requeueAll(from: broker)
      routes[index].unstored.distrust(broker)
      if routes[index].feedBroker == broker { endFeed(index, .notLeader(nil), into: &output) }
      if routes[index].attachment?.broker == broker { detach(index, into: &output) }
      if routes[index].leader == broker { routes[index].leader = nil }
      assert(!routes[index].awaits(broker), "nothing may wait for a broker that cannot answer")
      schedule(index)
    }
  }

  /// Sets the leader of a shard, as reported by a reliable source.
  public mutating func setLeader(_ leader: NodeID, of shard: ShardID, at now: Instant, into output: inout RouterOutput)
  {
    // The edge has not adopted the split that creates this shard. It will find the leader in `earlyReplies` then.
    guard shard.index < routes.count else { return }
    routes[shard.index].leaderReachableBy = now + settings.linkTimeout
    changeLeader(shard.index, to: leader, into: &output)
  }

  // MARK: Requests

  /// Accepts a request of the edge to a shard.
  public mutating func submit(
    _ shard: ShardID, _ request: ShardRequest, at now: Instant, into output: inout RouterOutput
  ) {
    let index = shard.index
    schedule(index)
    switch request.operation {
    case .publish(let batch): enqueue(batch, of: request, index, at: now, into: &output)
    case .unstored, .awaitsEndOfEpoch, .withdrawal: preconditionFailure("only the router creates these")
    case .interest(let change):
      if change.restarts { routes[index].changes.removeAll() }
      routes[index].changes.append(request)
    case .feature(let signal) where signal.feature == .attachment:
      guard routes[index].attachment?.contains(signal.stamp) == true else { return }
      routes[index].requests.append(RoutedRequest(request: request, requestedAt: now))
    case .feature(let feature) where feature.routing == .attached && routes[index].attachment == nil:
      routes[index].attachment = RouteAttachment(Attachment.Stamp(edge: identity), address: request.edge)
      enqueue(request, index, at: now, into: &output)
    case .read, .history, .owned, .feature: enqueue(request, index, at: now, into: &output)
    }
  }

  private mutating func enqueue(
    _ batch: PublishBatch, of request: ShardRequest, _ index: Int, at now: Instant, into output: inout RouterOutput
  ) {
    if batch.isUnstored { return enqueueUnstored(batch, of: request, index, at: now, into: &output) }
    if let refusal = refusal(of: batch.records.count, index) {
      output.replies.append(request.refused(refusal, by: ShardID(index)))
      return
    }
    routes[index].publishes.append(RoutedBatch(batch, from: request.edge, lastTicket: &lastSilentTicket, at: now))
  }

  private mutating func enqueueUnstored(
    _ batch: PublishBatch, of request: ShardRequest, _ index: Int, at now: Instant, into output: inout RouterOutput
  ) {
    guard routes[index].unstored.waitingBytes >= maximumHeldBytes else {
      return routes[index].unstored.append(batch, of: request, at: now)
    }
    counters.overloads += 1
    output.replies.append(request.refused(.overloaded, by: ShardID(index)))
  }

  /// The size of the published records of all shards that have no result yet.
  public var heldBytes: Int { routes.indices.reduce(0) { $0 + routes[$1].publishes.bytes } }

  private var maximumHeldBytes: Int { max(settings.maximumHeldBytes, settings.sharedHeldBytes / routes.count) }

  private mutating func refusal(of bytes: Int, _ index: Int) -> ShardError? {
    // A single message can be larger than the limit.
    if routes[index].publishes.bytes > 0, routes[index].publishes.bytes + bytes > maximumHeldBytes {
      counters.overloads += 1
      return .overloaded
    }
    // One publish at a time tests whether there is a leader again.
    if routes[index].isLeaderless(settings), !routes[index].publishes.isEmpty { return .noQuorum }
    return nil
  }

  private mutating func enqueue(_ request: ShardRequest, _ index: Int, at now: Instant, into output: inout RouterOutput)
  {
    let hasRoom = AccountID.hasRoom(
      used: routes[index].requests.count, own: routes[index].requests.count(of: request.account),
      limit: max(settings.maximumRequests, settings.sharedRequests / routes.count))
    guard hasRoom else {
      counters.overloads += 1
      output.replies.append(request.refused(.overloaded, by: ShardID(index)))
      return
    }
    routes[index].requests.append(RoutedRequest(request: request, requestedAt: now))
  }

  /// Ends the reads for which `abandon` returns true.
  public mutating func withdrawReads(into output: inout RouterOutput, abandon: (Ticket) -> Bool) {
    for index in routes.indices where !routes[index].requests.isEmpty {
      let (epoch, maySend) = (routes[index].epoch, routes[index].outdatedSince == nil)
      routes[index].requests.update { pending in
        guard pending.kind.isOfReader, !pending.isWithdrawn, abandon(pending.request.ticket) else { return true }
        guard maySend, let broker = pending.sentTo else { return false }
        pending.isWithdrawn = true
        var request = pending.request
        request.operation = .withdrawal
        request.epoch = epoch
        output.sends.append(RoutedSend(to: broker, shard: ShardID(index), request: request))
        return true
      }
      if routes[index].reads != .sent { schedule(index) }
    }
  }

  mutating func schedule(_ index: Int) {
    guard !routes[index].isScheduled else { return }
    routes[index].isScheduled = true
    scheduled.append(index)
  }

  // MARK: Sending

  /// Sends all requests that can be sent. Call this at the end of each turn.
  public mutating func flush(at now: Instant, into output: inout RouterOutput) {
    for index in scheduled {
      let first = output.sends.count
      if routes[index].outdatedSince == nil { flush(index, at: now, into: &output) }
      for send in first..<output.sends.count {
        output.sends[send].request.epoch = routes[index].epoch
        if case .none = routes[index].silence, output.sends[send].request.isAnswered {
          routes[index].silence = .since(now)
        }
      }
      routes[index].isScheduled = false
    }
    scheduled.clear()
  }

  private mutating func flush(_ index: Int, at now: Instant, into output: inout RouterOutput) {
    guard routes[index].hasUnsent, now >= routes[index].nextAttemptAt, let leader = target(index, at: now) else {
      return
    }
    let shard = ShardID(index)
    assert(brokers.contains(leader), "a request without a link would be lost unnoticed")
    assert(!isOutdated(index), "nothing is sent to a split shard until its requests are divided")
    // The feed can still be at a former leader, which does not report its end if it has no filters. If `target` has
    // guessed the new leader, no refusal ends it either, and new filters would never be sent.
    if let feedOn = routes[index].feedBroker, feedOn != leader { endFeed(index, .notLeader(leader), into: &output) }
    if routes[index].feedBroker == nil, let first = routes[index].changes.first {
      routes[index].feedBroker = leader
      if routes[index].feed != .current { routes[index].feed = .opening(first.ticket) }
    }
    if routes[index].feedBroker == leader {
      for change in routes[index].changes { output.sends.append(RoutedSend(to: leader, shard: shard, request: change)) }
      routes[index].changes.clear()
    }
    if routes[index].unstored.isWaiting {
      routes[index].unstored.flush(to: leader, shard, at: now, settings, into: &output)
    }
    flushPublishes(index, to: leader, at: now, into: &output)
    detach(index, unlessAt: leader, into: &output)
    if let signal = routes[index].attachment?.takeSignal(for: leader) {
      output.sends.append(RoutedSend(to: leader, shard: shard, request: signal))
    }
    if !routes[index].requests.isEmpty { flushRequests(index, to: leader, at: now, into: &output) }
  }

  /// Each batch names the one before it, so the shard stores them in the order in which they were published.
  private mutating func flushPublishes(
    _ index: Int, to leader: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    var room = routes[index].isTestingWay ? 0 : settings.maximumHeldBytes
    var predecessor: UInt64 = 0
    for batch in routes[index].publishes.indices {
      room -= routes[index].publishes[batch].bytes
      if room < 0, batch > 0 { return }
      if let broker = routes[index].publishes[batch].sentTo {
        // A batch that is older than its predecessor is about to be returned, and so would be all that follow it.
        guard broker == leader, routes[index].publishes[batch].attempt > predecessor else { return }
      } else {
        lastAttempt += 1
        let attempt = BatchAttempt(number: lastAttempt, predecessor: predecessor)
        let request = routes[index].publishes[batch].send(to: leader, as: attempt, at: now)
        output.sends.append(RoutedSend(to: leader, shard: ShardID(index), request: request))
      }
      predecessor = routes[index].publishes[batch].attempt
    }
  }

  private mutating func flushRequests(_ index: Int, to leader: NodeID, at now: Instant, into output: inout RouterOutput)
  {
    let isPaced = routes[index].reads == .paced
    let (admitted, othersWait) = routes[index].requests.admit(
      to: isPaced ? settings.reads.narrowed : settings.reads, arePagesPaused: arePagesPaused)
    var hasSentSignal = false
    for position in admitted {
      if routes[index].unstored.isWaiting, routes[index].unstored.delays(routes[index].requests[position]) { continue }
      var request = routes[index].requests[position].request
      if routes[index].requests[position].isAttached {
        guard routes[index].attachment?.isOpen == true, let stamp = routes[index].attachment?.nextRequest.advance()
        else { continue }
        request = request.stamped(stamp)
        if routes[index].requests[position].isSignal { hasSentSignal = true }
      }
      routes[index].requests[position].sentTo = leader
      routes[index].requests[position].sentAt = now
      routes[index].requests[position].openAttempts += 1
      output.sends.append(RoutedSend(to: leader, shard: ShardID(index), request: request))
    }
    routes[index].reads = !othersWait ? .sent : isPaced ? .paced : .waiting
    if hasSentSignal { routes[index].requests.removeAll { $0.isSignal } }
  }

  /// The broker to use: the leader if it is known and connected, or any other broker, which will name the leader.
  private mutating func target(_ index: Int, at now: Instant) -> NodeID? {
    if let leader = routes[index].leader, brokers.contains(leader) { return leader }
    if routes[index].leader != nil, now < routes[index].leaderReachableBy { return nil }
    guard !brokers.isEmpty else {
      routes[index].markLeaderless(at: now)
      return nil
    }
    let guess = brokers[random.below(brokers.count)]
    routes[index].leader = guess
    return guess
  }

  // MARK: Timeouts

  /// The shards for which a publish has been waiting for this time, or has just timed out.
  public func shards(stalledFor span: TimeSpan, at now: Instant) -> [ShardID] {
    routes.indices.filter { routes[$0].isStalled(for: span, at: now) }.map { ShardID($0) }
  }

  /// The shards that have accepted a publish which was requested at most this time ago.
  public func shards(acceptingWithin span: TimeSpan, at now: Instant) -> [ShardID] {
    routes.indices.filter { routes[$0].publishes.acceptedRequestAt.map { now - $0 <= span } ?? false }.map {
      ShardID($0)
    }
  }

  /// How long the oldest read of a reader has been waiting, for its turn or for its shard.
  public func readerWait(at now: Instant) -> TimeSpan {
    routes.compactMap(\.requests.oldestRead).min().map { now - $0 } ?? .zero
  }

  /// Handles timeouts. Call this every 20 to 100 ms.
  public mutating func tick(at now: Instant, into output: inout RouterOutput) {
    if now >= nextHeartbeat {
      // All event loops of a node have the same clock, so their heartbeats are due together, and can share a message.
      let interval = Attachment.heartbeatInterval.nanoseconds
      nextHeartbeat = Instant(nanoseconds: (now.nanoseconds / interval + 1) * interval)
      for index in routes.indices { routes[index].attachment?.isHeartbeatDue = true }
    }
    for index in routes.indices where brokers.count > 1 { leaveSilentBroker(index, at: now, into: &output) }
    for index in routes.indices where routes[index].isBusy {
      // If the only broker has not answered, it is slow, and repeating would add to its load.
      for refused in routes[index].refuseExpired(at: now, resends: brokers.count > 1, settings) {
        counters.timedOut += 1
        output.replies.append(refused)
      }
      schedule(index)
    }
    flush(at: now, into: &output)
  }

  /// The event loop with a broker's replica can hang while another one keeps its link alive. So the router asks another
  /// broker, which names the leader. If that is the silent broker, the router returns to it.
  private mutating func leaveSilentBroker(_ index: Int, at now: Instant, into output: inout RouterOutput) {
    guard let silent = routes[index].leader, brokers.contains(silent), routes[index].outdatedSince == nil else {
      return
    }
    switch routes[index].silence {
    case .since(let start) where now - start >= settings.linkTimeout:
      routes[index].silence = .asked(at: now)
      var question = ShardRequest(edge: address, ticket: .none, .unstored(Bytes()))
      question.epoch = routes[index].epoch
      output.sends.append(RoutedSend(to: silent, shard: ShardID(index), request: question))
    case .asked(let time) where now + settings.linkTimeout >= time + settings.brokerTimeout:
      changeLeader(index, to: other(than: silent), into: &output)
    case .none, .since, .asked: break
    }
  }
}

extension ShardRequest {
  /// Whether a working shard replies to it.
  fileprivate var isAnswered: Bool { if case .unstored(let records) = operation { records.isEmpty } else { true } }
}

/// The messages that a router wants to send.
public struct RouterOutput {
  /// To the brokers, in this order for each of them.
  public var sends: [RoutedSend] = []
  /// To the edge, in this order.
  public var replies: [ShardReply] = []
  /// The topics of the messages of clients that `replies` refuses for a reason of the shard. The edge removes them.
  public var refusedTopics: [Ticket: Bytes] = [:]

  public init() {}

  public mutating func removeAll() {
    sends.clear()
    replies.clear()
  }
}

public struct RoutedSend {
  public var to: NodeID
  public var shard: ShardID
  public var request: ShardRequest
}

public struct RouterSettings: Sendable {
  /// The maximum size of the unanswered records of one shard. Beyond it, publishes are not sent, and are refused unless
  /// they fit into `sharedHeldBytes`.
  public var maximumHeldBytes = 16 << 20
  /// The maximum number of other unanswered requests of one shard; see `AccountID.hasRoom`.
  public var maximumRequests = 16_384
  /// With only the limits above, a cluster with one shard would refuse a burst that a cluster with 16 shards accepts.
  /// So the following limits are divided among the shards, and each shard may use its part if that is larger than the
  /// limit above.
  public var sharedHeldBytes = 0
  public var sharedRequests = 0
  public var reads = ReadWindow()
  /// How long a request may remain unanswered, including elections.
  public var requestTimeout = TimeSpan.seconds(8)
  /// How long publishes wait for a shard without a leader, so that an election can finish. After that they are refused
  /// immediately, except for one at a time.
  public var electionTimeout = TimeSpan.milliseconds(2500)
  /// How long the publish waits that tests whether such a shard has a leader again.
  public var probeTimeout = TimeSpan.milliseconds(500)
  /// How long one broker has to answer before another one is tried.
  public var brokerTimeout = TimeSpan.seconds(3)
  /// How long the router waits for a connection to a leader that other brokers have named.
  public var linkTimeout = TimeSpan.seconds(1)
  /// The minimum time between two attempts. A random time up to the same length is added.
  public var retryInterval = TimeSpan.milliseconds(20)

  public init() {}
}

public struct RouterCounters: Sendable {
  /// Batches of publishes that were sent again.
  public var resent: UInt64 = 0
  /// How often the leader was another broker than expected.
  public var leaderChanges: UInt64 = 0
  public var overloads: UInt64 = 0
  public var timedOut: UInt64 = 0

  public init() {}
}
