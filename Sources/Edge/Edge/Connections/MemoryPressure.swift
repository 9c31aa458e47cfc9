internal import Access
internal import Core
internal import EdgeKit
internal import Reading

/// Keeps the process below its memory, whether or not `MemoryBudgets` have noticed what fills it.
///
/// ```
///   from 13/16   caches are emptied, only servers are admitted, and those that hold much are closed
///   from 7/8     other clients are closed too, but no server that holds little
/// ```
///
/// Each event loop looks at the size of the whole process, and acts on its own clients.
final class MemoryPressure: EdgeService {
  /// A look takes some microseconds, and clients can make a node grow by some megabytes in this time.
  private static let checkInterval = TimeSpan.milliseconds(4)
  /// Closing clients lowers the size for a moment. A report in such a moment must not say that all is well.
  private static let problemTime = TimeSpan.seconds(1)
  /// What a connection is taken to hold besides what is known.
  private static let connectionBytes = 16 << 10
  /// Clients that have not signed in go first, unless a user holds this many times more than they all.
  private static let anonymousFactor = 8
  /// A user with this part of the memory holds much.
  private static let largePart = 64
  /// So does one connection with this much. A TLS handshake needs less.
  private static let largeConnectionBytes = 64 << 10
  /// For one step.
  private static let mostExamined = 16_384
  private static let mostClosed = 256
  /// An event loop with this many reads in one interval has served a crowd. The interval is longer than the audiences
  /// of that crowd linger.
  static let readsOfCrowd = 1000
  static let crowdInterval = TimeSpan.seconds(40)

  unowned let edge: EdgeReactor
  private(set) var isHigh = false
  private var lastHighAt: Instant?
  private var closedCount = 0
  private var nextCheckAt = Instant.zero
  private var nextSlot = 0
  private var lastInterval = (end: Instant.zero, reads: 0, hadCrowd: false)

  init(_ edge: EdgeReactor) { self.edge = edge }

  /// Closing only until the node is below `high` would leave it refusing most new users.
  private var target: Int { settings.memory / 4 * 3 }
  private var high: Int { settings.memory / 16 * 13 }
  private var critical: Int { settings.memory / 8 * 7 }

  /// Call this at the end of each turn.
  @inline(__always) func checkIfDue() { if now >= nextCheckAt { check() } }

  private func check() {
    nextCheckAt = now + Self.checkInterval
    edge.trimConnections()
    if now - lastInterval.end >= Self.crowdInterval { releaseAfterCrowd() }
    isHigh = host.residentBytes() > high
    guard isHigh else { return }
    lastHighAt = now
    let began = host.readClock()
    emptyCaches()
    // The allocator keeps what was freed, for example by the last step. No client must be closed for that.
    host.releaseFreeMemory()
    let size = host.residentBytes()
    isHigh = size > high
    if isHigh { closeClients(holding: size - target, isCritical: size > critical) }
    // The loop must have most of its time for the clients that remain.
    nextCheckAt = max(nextCheckAt, began + TimeSpan(nanoseconds: 3 * (host.readClock() - began).nanoseconds))
  }

  /// The allocator would keep the memory of a crowd's pages for ever. Asking for it takes some milliseconds, so that
  /// happens only once, when the crowd has been served.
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

  private func closeClients(holding excess: Int, isCritical: Bool) {
    var remaining = excess
    for (connection, bytes, _) in candidates(isCritical: isCritical).prefix(Self.mostClosed)
    where remaining > 0 && !connection.isClosed {
      guard !isArrival(connection) else { continue }
      remaining -= bytes
      closedCount += 1
      connection.recordRefusal(.limit, "The node is near its --memory, and has closed this connection.")
      connection.noteDisconnect(.memoryLimit)
      edge.close(connection, discardsOutput: true)
    }
  }

  /// An administrator has no user until it has signed in, and its handshake must not put it first.
  private func isArrival(_ connection: Connection) -> Bool {
    connection.isDisplaceable && edge.connectionBudget.displaceable <= ConnectionBudget.fewArrivals
      && connection.knownMemory < Self.largeConnectionBytes
  }

  /// The clients that may be closed, in the order in which they should be.
  ///
  /// A weight is what the client's user would hold if all its connections were like this one. So it also finds the user
  /// that holds memory which nobody counts, because that takes many connections.
  private func candidates(isCritical: Bool) -> [(connection: Connection, bytes: Int, weight: Int)] {
    let anonymous = edge.connectionBudget.displaceable
    let much = settings.memory / Self.largePart
    var found: [(connection: Connection, bytes: Int, weight: Int)] = []
    for _ in 0..<min(connections.slotCount, Self.mostExamined) {
      nextSlot = (nextSlot + 1) % connections.slotCount
      guard let connection = connections[slot: nextSlot], !connection.traits.contains(.isOfNode) else { continue }
      let known = connection.knownMemory
      let bytes = known + Self.connectionBytes
      let isLarge = known >= Self.largeConnectionBytes
      if connection.isDisplaceable {
        guard !isArrival(connection) else { continue }
        let weight = (isLarge ? bytes : Self.connectionBytes) * anonymous * Self.anonymousFactor
        if isCritical || isLarge || weight >= much { found.append((connection, bytes, weight)) }
      } else if connection.access.identity.isSignedIn, !connection.isServer {
        let weight = bytes * connection.access.meter.update { $0.connections }
        if isCritical || isLarge || weight >= much { found.append((connection, bytes, weight)) }
      } else if known * max(1, connection.access.meter.update { $0.connections }) >= much {
        // A server, or a connection that carries users.
        found.append((connection, bytes, known))
      }
    }
    // Of the strangers, the newest remain. Otherwise those that just fill the room for arrivals would keep others out.
    return found.sorted {
      ($1.weight, $0.connection.signInDeadline?.at ?? .zero) < ($0.weight, $1.connection.signInDeadline?.at ?? .zero)
    }
  }

  func add(to report: inout PluginReport) {
    report.count(
      "tidings_memory_disconnects_total", "Connections that were closed because the node was near its memory.",
      closedCount)
    guard let lastHighAt, now - lastHighAt < PluginReport.noticeTime else { return }
    if now - lastHighAt < Self.problemTime {
      return report.problems.append("it is near its --memory, and refuses and closes connections; give it more memory")
    }
    report.notices.append(
      "it has been near its --memory, and then refuses and closes connections; see 'tidings refusals', and give it more memory"
    )
  }
}
