public import Clocks
public import Core
public import Hosting
public import Wire

/// All TCP traffic of a node's cluster port: links to other nodes, and gossip requests.
///
/// ```
///   connect(to:at:) ─▶ Dial ─▶ LinkConnection ─ handshake ─ hello ─▶ linked ─ received(message) ─▶ host
///   accepted ────────────────▶      │   ▲                               └──── answer ◀──────────── host
///   send(to:) ──▶ lanes ─▶ frames ──┘   └─ backoff ◀─ timeout, disconnect, error
/// ```
///
/// Each node opens a link to every node that it needs. It sends requests on the links that it opened, and answers on
/// those that it accepted. So two nodes that need each other have two connections, one in each direction.
///
/// The node's event loop calls `accepted`, `ready` and `expired`, and `flush` at the end of a turn.
///
/// This file queues messages within the limits of their lanes. `+Opening` dials and accepts, `+Reading` handles frames
/// and the hello, `+Writing` sends frames, `+Ending` handles timeouts and closing, `+Moving` passes links to the ports of
/// other event loops, and `+Status` reports the links.
///
/// The host may call any method from its callbacks, and so close any connection. Code that continues after a callback
/// must check `isClosed` again.
public final class LinkPort {
  /// The kinds of this port's poll tokens and timers.
  public static let kinds: ClosedRange<UInt8> = 10...13
  static let heartbeatTimer: UInt8 = 10
  static let connectionKind: UInt8 = 11
  static let dialTimer: UInt8 = 12
  static let deferredReadTimer: UInt8 = 13

  public let settings: LinkSettings
  let network: any LinkNetwork
  let loop: any LoopControl
  unowned let host: any LinkHost
  /// Answers gossip requests.
  weak var gossip: (any GossipRequestHandler)?

  var admission: LinkAdmission
  /// The connections that are not closed. Each has a `channel` in the phases `greeting` and `linked`.
  var connections = SlotTable<LinkConnection>()
  /// Accepted connections that have not identified themselves, oldest first.
  var unidentified: [SlotKey] = []
  /// The current incoming link of each node.
  var incoming: [NodeID: SlotKey] = [:]
  /// One `Dial` for each node that this node wants a link to, also listed in `dialByNode`. A dial has either a
  /// connection or a timer for its next attempt.
  var dials = SlotTable<Dial>()
  var dialByNode: [NodeID: SlotKey] = [:]
  /// Connections to write to at the end of this turn.
  var scheduledWrites: [LinkConnection] = []
  private let queued: QueuedLinkBytes
  var gossipAnswersInProgress = 0
  var isClosing = false
  var counts = LinkCounters()
  var throttle: IssueThrottle
  var generator: SeededGenerator
  /// The buffer that all connections read into. It is valid only within `read`, which saves an incomplete frame in the
  /// connection.
  var input = ByteBuffer(capacity: LinkBounds.readBytes)
  /// How many messages the current `read` has handled, and when it first read the clock.
  var reading: (messages: Int, began: Instant?) = (0, nil)

  /// Creates the port. `seed` decides the delays of retries. All ports of a node share `queued`.
  public init(
    settings: LinkSettings, network: any LinkNetwork, own: NodeHello, loop: any LoopControl, host: any LinkHost,
    seed: UInt64, queued: QueuedLinkBytes = QueuedLinkBytes()
  ) {
    self.queued = queued
    self.settings = settings
    self.network = network
    self.loop = loop
    self.host = host
    admission = LinkAdmission(own: own)
    throttle = IssueThrottle(period: settings.issuePeriod)
    generator = SeededGenerator(seed: seed)
  }

  var now: RunningInstant { loop.runningTime }

  /// What this node sends about itself on new links.
  public var own: NodeHello {
    get { admission.own }
    set { admission.own = newValue }
  }

  /// Whether new incoming links are refused. Existing ones stay open.
  public var isDraining: Bool {
    get { admission.isDraining }
    set { admission.isDraining = newValue }
  }

  /// Sets the nodes that are refused permanently.
  public func setRemoved(_ nodes: [NodeID]) { admission.setRemoved(nodes) }

  public var counters: LinkCounters {
    var counters = counts
    counters.wire = admission.counters
    return counters
  }

  /// The number of open streams, including those that are closing.
  public var connectionCount: Int { connections.count }

  // MARK: Events of the event loop

  public func ready(_ token: PollToken, _ readiness: Readiness) {
    guard let connection = connections[token.slot] else { return }
    do throws(LinkStreamError) { try connection.stream.handle(readiness) } catch {
      return handleStreamError(connection, error)
    }
    followStream(connection)
    guard connection.phase != .connecting else { return }
    if readiness.contains(.writable), connection.isBlocked {
      connection.isBlocked = false
      scheduleWrite(connection)
    }
    if readiness.contains(.peerFinished) || readiness.contains(.hangup) { connection.peerHasFinished = true }
    if readiness.contains(.readable) || connection.peerHasFinished { read(connection) }
    if readiness.contains(.error), !connection.isClosed { handleConnectionEnd(connection) }
  }

  public func expired(_ timer: TimerKey) {
    let token = PollToken(rawValue: timer.rawValue)
    switch token.kind {
    case Self.connectionKind:
      if let connection = connections[token.slot] { handleTimeout(connection) }
    case Self.dialTimer:
      if let dial = dials[token.slot] {
        dial.timer = .none
        openConnection(dial)
      }
    case Self.deferredReadTimer:
      if let connection = connections[token.slot] {
        connection.isReadDeferred = false
        read(connection)
      }
    case Self.heartbeatTimer:
      if let connection = connections[token.slot] {
        connection.hasHeartbeatTimer = false
        if connection.phase == .linked { sendHeldHeartbeats(on: connection) }
      }
    default:
      break
    }
  }

  // MARK: Sending

  /// Sends a message on the link that this node opened. Returns false, and drops the message, if there is no link, its
  /// lane is full, or the other node is too old for it.
  public func send(_ message: NodeMessage, to node: NodeID) -> Bool {
    guard let key = dialByNode[node], let link = dials[key]?.connection, let connection = connections[link],
      connection.phase == .linked
    else { return false }
    guard hasRoom(for: message, on: connection) else {
      counts.overflows += 1
      return false
    }
    guard enqueue(message, on: connection) else { return false }
    if message.isPublish { connection.queuedAfterMessages = connection.channel?.queued(.live) ?? 0 }
    return true
  }

  /// Sends an answer on the connection of the request. Returns false if it was not queued.
  ///
  /// Readers can request more than any lane holds, so a page that does not fit is replaced by a refusal, and the peer
  /// asks again. If any other answer does not fit, the peer is not reading, and the connection is closed. The peer
  /// resumes when it reconnects.
  ///
  /// An overflow closes the connection even if this node opened it. Dropping only a message with new settings would let
  /// entries of their format level arrive without them. After reconnecting, the hello carries the settings.
  @discardableResult
  public func answer(_ message: NodeMessage, on id: ConnectionID) -> Bool {
    guard let connection = connections[id.key], connection.phase == .linked else { return false }
    if message.lane == .bulk, case let queued = connection.channel!.queued(.bulk), queued < settings.bulkAnswerBytes {
      return enqueue(queued < min(settings.pageBytes, share) ? message : message.withoutPage, on: connection)
    }
    if hasRoom(for: message, on: connection) { return enqueue(message, on: connection) }
    counts.overflows += 1
    closeSlow(connection)
    return false
  }

  /// Sends live messages to an edge, if the budget has room. Returns false otherwise, and keeps the link: the edge can
  /// read stored messages from the log.
  public func push(_ message: NodeMessage, on id: ConnectionID) -> Bool {
    guard let connection = connections[id.key], connection.phase == .linked else { return false }
    let queued = connection.channel!.queued(.live)
    // Unstored messages get a lower limit, so that they cannot crowd out stored ones.
    guard queued < (message.isUnstored ? min(settings.liveBytes / 4, share / 2) : min(settings.liveBytes, share)) else {
      counts.overflows += 1
      report(
        .behind, connection,
        "Cannot send fast enough to \(describe(connection)): \(ByteSize.rounded(queued)) are queued for that node, and "
          + "\(ByteSize.rounded(self.queued.total)) for all nodes. Its clients miss unstored messages, and get stored ones later. "
          + "After a burst, nothing needs to be done. If this repeats, see 'Late messages' in docs/operate/operations.md."
      )
      return false
    }
    guard enqueue(message, on: connection) else { return false }
    connection.queuedAfterMessages = connection.channel?.queued(.live) ?? 0
    return true
  }

  /// How many bytes a lane may queue: as many as remain of the budget of all links. So the longest queue is refused
  /// first, and some room always remains for the others. One slow edge gets 1/2 of the budget, two get 1/3 each, and so
  /// on.
  private var share: Int { max(settings.reservedBytes, settings.budgetBytes - queued.total) }

  func updateBudget(of connection: LinkConnection) {
    let queued = connection.channel?.queuedBytes() ?? 0
    self.queued.add(queued - exchange(&connection.budgetedBytes, with: queued))
  }

  /// Unstored messages get only 25 % of their lane. Publishes and pushes can fill the live lane, so the other messages
  /// have their limit on top of those. Otherwise a burst would keep out the heartbeats that show that an edge is alive.
  @inline(__always) private func hasRoom(for message: NodeMessage, on connection: LinkConnection) -> Bool {
    let lane = message.lane
    let queued = connection.channel!.queued(lane)
    if message.isPublish { return queued < min(settings.publishBytes, settings.liveBytes) }
    if message.isUnstored { return queued < settings.liveBytes / 4 }
    return queued < settings.limit(of: lane) + (lane == .live ? connection.queuedAfterMessages : 0)
  }

  /// Sends an optional message of about `bytes`, such as a page of the status, unless its lane would be more than 75 %
  /// full. Unlike `answer`, this never closes the connection. Returns whether the message was queued.
  @discardableResult
  public func offer(_ message: NodeMessage, bytes: Int, on id: ConnectionID) -> Bool {
    guard let connection = connections[id.key], connection.phase == .linked else { return false }
    guard connection.channel!.queued(message.lane) + bytes <= settings.limit(of: message.lane) / 4 * 3 else {
      counts.overflows += 1
      return false
    }
    return enqueue(message, on: connection)
  }

  /// The open link that this node can `send` on, if it has one.
  public func link(to node: NodeID) -> ConnectionID? {
    guard let key = dialByNode[node], let link = dials[key]?.connection, connections[link]?.phase == .linked else {
      return nil
    }
    return ConnectionID(key: link)
  }

  public func isOpen(_ id: ConnectionID) -> Bool { connections[id.key]?.phase == .linked }

  public func isLinked(to node: NodeID) -> Bool { link(to: node) != nil }

  /// When the node last answered a ping on its open link. Unlike other input, that proves that both directions work.
  public func lastPong(from node: NodeID) -> RunningInstant? {
    link(to: node).flatMap { connections[$0.key]?.lastPongAt }
  }

  /// Adds the message to the end of its lane.
  @discardableResult
  func enqueue(_ message: NodeMessage, on connection: LinkConnection) -> Bool {
    if let heartbeat = AttachmentHeartbeat(message) {
      hold(heartbeat, on: connection)
      return true
    }
    if !connection.heldHeartbeats.isEmpty, message.lane == .live { sendHeldHeartbeats(on: connection) }
    return append(message, on: connection)
  }

  /// A heartbeat waits for others, but no message of its lane overtakes it.
  private func hold(_ heartbeat: AttachmentHeartbeat, on connection: LinkConnection) {
    connection.heldHeartbeats.append(heartbeat)
    if connection.heldHeartbeats.count == WireLimits.attachmentHeartbeats { return sendHeldHeartbeats(on: connection) }
    guard !exchange(&connection.hasHeartbeatTimer, with: true) else { return }
    _ = loop.schedule(
      TimerKey(PollToken(kind: Self.heartbeatTimer, connection.key).rawValue), at: now + LinkBounds.heartbeatDelay)
  }

  private func sendHeldHeartbeats(on connection: LinkConnection) {
    guard !connection.heldHeartbeats.isEmpty else { return }
    _ = append(.attachmentHeartbeats(exchange(&connection.heldHeartbeats, with: [])), on: connection)
  }

  private func append(_ message: NodeMessage, on connection: LinkConnection) -> Bool {
    // An older node would take the message for invalid data, and end the link.
    guard message.level.number <= connection.level.number else { return false }
    do throws(WireError) {
      try connection.channel!.append(message, limit: settings.frameLimit)
    } catch {
      counts.messagesTooLong += 1
      report(
        .messageTooLong, connection,
        "Could not encode a message of kind \(message.kind) for \(describe(connection)) (\(error)). It was not sent. "
          + "Clients cannot cause this. Please report it as a bug.")
      return false
    }
    counts.messagesSent += 1
    updateBudget(of: connection)
    scheduleWrite(connection)
    return true
  }

  // MARK: Reporting problems

  func report(_ kind: LinkIssue.Kind, _ connection: LinkConnection, _ text: @autoclosure () -> String) {
    guard throttle.shouldReport(kind, connection.issueAddress, at: now) else { return }
    host.reportIssue(
      LinkIssue(
        kind: kind, address: connection.address, node: connection.hello?.node ?? connection.dial?.node, text: text()))
  }

  /// Describes the node of a connection in log messages, by its name if that is known.
  func describe(_ connection: LinkConnection) -> String {
    guard let node = connection.hello?.node ?? connection.dial?.node else { return "\(connection.address)" }
    let name = connection.hello?.name ?? connection.dial?.name ?? ""
    return "\(name.isEmpty ? "node \(node)" : name) at \(connection.address)"
  }
}

/// Handles gossip requests over TCP.
protocol GossipRequestHandler: AnyObject {
  /// Returns the answer to a request; nil refuses it.
  func handleRequest(_ request: Bytes, ticket: UInt64, from address: SocketAddress) -> Bytes?
  /// Receives the answer to a request of this node, or the reason why there is none.
  func handleAnswer(_ ticket: UInt64, _ answer: Result<Bytes, GossipRequestError>)
}

/// Why a gossip request has no answer.
struct GossipRequestError: Error {
  let text: String
}
