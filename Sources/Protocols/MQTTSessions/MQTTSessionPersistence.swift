public import Core
public import MQTT
internal import ShardAPI

/// The edge's side of a stored MQTT session: it tracks what must be saved in the session's shard, and holds back output
/// until then.
///
/// A reply is sent to the client only when the state that it implies is saved:
///
/// ```
///  channel ─ bytes ─▶ (save needed?) ─ yes ─▶ held ─ save ─▶ shard ─ done ─▶ socket
///                          └ no ───────────────────────────────────────────▶ socket
/// ```
///
/// SUBSCRIBE, UNSUBSCRIBE and each step of QoS 2 need a save. The progress of QoS 1 is saved only periodically. If that
/// progress is lost, messages are delivered again, which QoS 1 allows.
public final class MQTTSessionPersistence {
  /// A message from the client that waits until its number is saved, or that follows such a message.
  public struct HeldPublish {
    public let request: MQTTPublishRequest
    /// Nil unless the message has QoS 2.
    public let number: UInt64?
    let awaitsSave: Bool
  }

  /// Output and messages that wait for a save.
  struct Held: UsuallyUnused {
    var bytes: [UInt8] = []
    var publishes: [HeldPublish] = []
    /// How much of each waits for the save in progress.
    var bytesSaved = 0
    var publishesSaved = 0

    var isUnused: Bool { bytes.isEmpty && publishes.isEmpty }
  }

  let client: CompactBytes
  /// A random number for this connection's opening of the session.
  public let nonce: UInt64
  /// 0 until the shard has replied.
  public var epoch: UInt64 = 0
  public var identity: UInt64 = 0
  /// How many seconds the session outlives its connection.
  public var expiry: UInt32 = 0
  /// The shard among whose sessions the registry counts this one.
  public var shard: ShardID
  /// Whether the session can be resumed later. False if it ends with its connection.
  public var isDurable = false
  /// The session belongs to another connection or has ended. Nothing about it is sent to the shard any longer.
  public var isLost = false
  /// The node has assigned the client identifier.
  public var hasAssignedIdentifier = false

  /// There is output, or will be, that must not be sent before a save.
  public private(set) var needsSave = false
  public private(set) var isSaving = false
  /// The subscriptions have changed since the last save.
  public var hasUnsavedSubscriptions = true
  /// Messages were delivered or acknowledged since the last save.
  public var hasUnsavedProgress = false
  /// The session is in the registry's list of deferred saves.
  var isQueued = false
  var details: MQTTSessionDetails?

  public init(client: CompactBytes, shard: ShardID, nonce: UInt64) {
    self.client = client
    self.shard = shard
    self.nonce = nonce
  }

  public var claim: SessionClaim { SessionClaim(client: client.bytes, epoch: epoch) }

  public func setSavedFilters(_ filters: [Bytes]) {
    hasUnsavedSubscriptions = false
    filterNumbers.removeAll(keepingCapacity: true)
    for (number, filter) in filters.enumerated() { filterNumbers[filter] = number }
  }

  /// Whether new output must wait for a save.
  public var mustHoldOutput: Bool { needsSave || !held.bytes.isEmpty }
  public var heldBytes: Int { held.bytes.count }
  var hasHeldPublishes: Bool { !held.publishes.isEmpty }
  /// Whether a save must begin now.
  public var canBeginSave: Bool { needsSave && !isSaving && epoch > 0 && !isLost }

  public func requestSave() { if isDurable { needsSave = true } }
  public func hold(_ bytes: RawSpan) { bytes.withUnsafeBytes { held.bytes += $0.assumingMemoryBound(to: UInt8.self) } }
  func hold(_ publish: HeldPublish) { held.publishes.append(publish) }

  public func beginSave(at now: Instant) -> UInt64 {
    needsSave = false
    isSaving = true
    hasUnsavedProgress = false
    hasUnsavedSubscriptions = false
    savedAt = now
    held.bytesSaved = held.bytes.count
    held.publishesSaved = held.publishes.count
    return nextSaveNumber()
  }

  public func nextSaveNumber() -> UInt64 {
    makeDetails().lastSave += 1
    return makeDetails().lastSave
  }

  /// Ends the save in progress. Appends the output that can be sent now, and returns the messages that can be published
  /// now: everything that was held when the save began, and whatever has arrived since and needs no further save.
  public func finishSave(into bytes: inout ByteBuffer) -> [HeldPublish] {
    isSaving = false
    let count = needsSave ? held.bytesSaved : held.bytes.count
    held.bytes.prefix(count).withUnsafeBytes { bytes.append($0) }
    held.bytes.removeFirst(count)
    held.bytesSaved = 0
    var free = held.publishesSaved
    while free < held.publishes.count, !held.publishes[free].awaitsSave { free += 1 }
    held.publishesSaved = 0
    defer { held.publishes.removeFirst(free) }
    return Array(held.publishes.prefix(free))
  }

  /// Removes all held messages because the connection has ended. Returns those that need no save.
  public func removeHeldPublishes() -> [HeldPublish] {
    defer { held.publishes.removeAll() }
    return held.publishes.filter { $0.number == nil }
  }

  /// The save has failed. The next one includes everything that is held by then.
  public func saveFailed() {
    isSaving = false
    needsSave = true
    hasUnsavedSubscriptions = true
  }
}
