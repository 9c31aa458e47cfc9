internal import Access
internal import Core
internal import EdgeKit
internal import Reading

/// Keeps the process and its sockets below `--memory`. This is the last defence, for memory that `MemoryBudgets` does
/// not count.
///
/// ```
///   from 81.25 %   caches are emptied, only servers are admitted, and clients that hold much memory are evicted
///   from 87.5 %    other clients are evicted too, except servers that hold little
/// ```
///
/// Each event loop looks at the size of the whole node, and acts on its own clients.
final class MemoryPressure: EdgeService {
  /// A check takes a few microseconds, and clients can make a node grow by a few megabytes in this interval.
  private static let checkInterval = TimeSpan.milliseconds(4)
  /// Closing clients lowers the size for a moment. A report in such a moment must not say that all is well.
  private static let problemTime = TimeSpan.seconds(1)
  /// The assumed memory of a connection, in addition to its `knownMemory`.
  private static let connectionBytes = 16 << 10
  /// The anonymous clients at an IP address are evicted before a user, unless the user holds this many times more
  /// memory.
  private static let anonymousFactor = 8
  /// The kernel takes about a tenth of a millisecond to add up the figures of a container.
  private static let containerInterval = TimeSpan.milliseconds(250)
  /// A user that holds 1/64 of the memory is evicted from `high` on.
  private static let largePart = 64
  /// So is one connection with this many bytes. A TLS handshake needs less.
  private static let largeConnectionBytes = 64 << 10
  /// The most connections that one step examines.
  private static let examinedPerStep = 16_384
  static let closedPerStep = 256
  /// An event loop with this many reads in one interval has served a burst of subscribers. The interval is longer than
  /// their audiences linger.
  static let readsOfCrowd = 1000
  static let crowdInterval = TimeSpan.seconds(40)

  unowned let edge: EdgeLoop
  private(set) var isHigh = false
  private var lastHighAt: Instant?
  private var closedCount = 0
  private var nextCheckAt = Instant.zero
  private var nextSlot = 0
  /// The memory that the container was last charged for, beyond the process and `SocketMemory`.
  private var uncounted = (bytes: 0, nextLookAt: Instant.zero)
  /// The heaviest user or IP address among those that were recently evicted.
  private var largestClosed: (name: String, weight: Int)?
  private var lastInterval = (end: Instant.zero, reads: 0, hadCrowd: false)

  init(_ edge: EdgeLoop) { self.edge = edge }

  /// Closing only until the node is below `high` would leave it refusing most new users.
  private var target: Int { settings.memory / 4 * 3 }
  private var high: Int { settings.memory / 16 * 13 }
  private var critical: Int { settings.memory / 8 * 7 }

  /// Call this at the end of each turn.
  @inline(__always) func checkIfDue() { if now >= nextCheckAt { check() } }

  private func check() {
    nextCheckAt = now + Self.checkInterval
    edge.trimAnonymous()
    if !edge.socketMemory.measureAgain() { host.requestImmediateTurn() }
    if now - lastInterval.end >= Self.crowdInterval { releaseAfterCrowd() }
    isHigh = size(asksContainer: now >= uncounted.nextLookAt) > high
    guard isHigh else { return }
    if !hasNotice { largestClosed = nil }
    lastHighAt = now
    let began = host.readClock()
    emptyCaches()
    // The allocator keeps what was freed, for example by the last step. No client must be closed for that.
    host.releaseFreeMemory()
    edge.socketMemory.measureAgain(evenIfRecent: true)
    let before = size(asksContainer: true)
    if before > high { closeClients(holding: before - target, isCritical: before > critical) }
    // The memory of sockets is freed at once, so users need not be refused until the next check.
    isHigh = size(asksContainer: false) > high
    // The loop must have most of its time for the clients that remain.
    nextCheckAt = max(nextCheckAt, began + TimeSpan(nanoseconds: 3 * (host.readClock() - began).nanoseconds))
  }

  private func size(asksContainer: Bool) -> Int {
    let counted = host.residentBytes() + edge.socketMemory.ofNode
    if asksContainer {
      let charged = host.containerBytes(ifLimitedTo: settings.memory) ?? 0
      uncounted = (max(0, charged - counted), now + Self.containerInterval)
    }
    return counted + uncounted.bytes
  }

  /// The allocator would keep the memory of a burst's pages for ever. Returning it to the system takes a few
  /// milliseconds, so that happens only once, after the burst.
  private func releaseAfterCrowd() {
    let hadCrowd = edge.counters.reads - lastInterval.reads >= Self.readsOfCrowd
    if lastInterval.hadCrowd, !hadCrowd { host.releaseFreeMemory() }
    lastInterval = (now, edge.counters.reads, hadCrowd)
  }

  private func emptyCaches() {
    for index in fanout.feeds.indices { fanout.feeds[index].forgetPushes(upTo: fanout.feeds[index].upTo) }
    edge.reading.sharedReads.removePages()
    edge.access.trimCaches()
    edge.outputs.largeBuffer = ByteBuffer()
  }

  private struct Candidate {
    let connection: Connection
    let isOfAddress: Bool
    /// The estimated memory that closing the connection frees.
    let bytes: Int
    let isLarge: Bool
    /// The memory that the connection's user or IP address holds.
    var weight: Int

    var rank: (holder: Int, own: Int) {
      (weight * (isOfAddress ? MemoryPressure.anonymousFactor : 1), isLarge ? bytes : 0)
    }
  }

  private func closeClients(holding excess: Int, isCritical: Bool) {
    var remaining = excess
    let candidates = candidates(isCritical: isCritical)
    // Evicting the heaviest clients may be enough, also if they are on another event loop. The next step shows whether
    // it was.
    let most = max(
      candidates.first?.rank.holder ?? 0, edge.addressShares.largestOnOtherLoops(.sockets) * Self.anonymousFactor)
    for candidate in candidates.prefix(Self.closedPerStep) where isCritical || 2 * candidate.rank.holder >= most {
      let connection = candidate.connection
      guard remaining > 0, !connection.isClosed, !isSigningIn(connection) else { continue }
      remaining -= candidate.bytes
      closedCount += 1
      if candidate.weight > (largestClosed?.weight ?? 0) {
        let name = connection.access.countsAsUser ? "\(connection.access.owner)" : connection.address.networkText
        largestClosed = (name, candidate.weight)
      }
      connection.recordRefusal(.limit, "The node is near its --memory, and has closed this connection.")
      connection.noteDisconnect(.memoryLimit)
      edge.close(connection, discardsOutput: true)
    }
  }

  /// An administrator has no user until it has signed in, and its handshake must not put it first.
  private func isSigningIn(_ connection: Connection) -> Bool {
    edge.connectionBudget.place(of: connection) == .pending
      && edge.connectionBudget.pendingCount <= ConnectionBudget.extraPending
      && connection.knownMemory < Self.largeConnectionBytes
  }

  /// The clients that may be closed, in the order in which they should be.
  ///
  /// The weight of a user is its number of connections times the memory of this one. So the ranking also finds a user
  /// that holds uncounted memory, because that takes many connections.
  private func candidates(isCritical: Bool) -> [Candidate] {
    let much = settings.memory / Self.largePart
    let withoutUser = edge.connectionBudget.pendingCount + edge.connectionBudget.anonymousCount
    let areAnonymousMany = withoutUser * Self.connectionBytes * Self.anonymousFactor >= much
    var found: [Candidate] = []
    var networks: [RemoteAddress: Int] = [:]
    for _ in 0..<min(connections.slotCount, Self.examinedPerStep) {
      nextSlot = (nextSlot + 1) % connections.slotCount
      guard let connection = connections[slot: nextSlot], !connection.traits.contains(.isOfNode) else { continue }
      let known = connection.knownMemory
      let bytes = known + Self.connectionBytes
      let place = edge.connectionBudget.place(of: connection)
      var candidate = Candidate(
        connection: connection, isOfAddress: place.isEvictable || place == .carrier, bytes: bytes,
        isLarge: known >= Self.largeConnectionBytes, weight: known)
      if candidate.isOfAddress {
        networks[connection.address.network, default: 0] += bytes
        // The clients of a small carrier are closed one by one, because some may be users.
        let isDue = candidate.isLarge || (place != .carrier && (isCritical || areAnonymousMany))
        if isDue, !isSigningIn(connection) { found.append(candidate) }
      } else if connection.access.countsAsUser, !connection.isServer {
        candidate.weight = bytes * connection.access.meter.update { $0.connections }
        if isCritical || candidate.isLarge || candidate.weight >= much { found.append(candidate) }
      } else if known * max(1, connection.access.meter.update { $0.connections }) >= much {
        // A server, or a connection that carries one.
        found.append(candidate)
      }
    }
    for index in found.indices where found[index].isOfAddress {
      found[index].weight = networks[found[index].connection.address.network, default: 0]
    }
    // Among clients that must sign in, the oldest are evicted first. Otherwise an attacker who fills the room for
    // pending connections would keep others out.
    return found.sorted { a, b in
      guard a.rank == b.rank else { return a.rank > b.rank }
      return (a.connection.signInDeadline?.at ?? .zero) < (b.connection.signInDeadline?.at ?? .zero)
    }
  }

  private var hasNotice: Bool { lastHighAt.map { now - $0 < PluginReport.noticeTime } ?? false }

  func add(to report: inout PluginReport) {
    report.count(
      "tidings_memory_disconnects_total", "Connections that were closed because the node was near its memory.",
      closedCount)
    guard let lastHighAt, hasNotice else { return }
    if let largestClosed {
      report.notices.append("near its --memory, it closes clients of \(largestClosed.name) first, which hold most")
    }
    if now - lastHighAt < Self.problemTime {
      return report.problems.append("it is near its --memory, and refuses and closes connections; give it more memory")
    }
    report.notices.append(
      "it has been near its --memory, and then refuses and closes connections; see 'tidings refusals', and give it more memory"
    )
  }
}
