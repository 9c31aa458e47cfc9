internal import Access
public import Core
public import EdgeKit
public import FeatureKit
public import ShardAPI

/// Where and how a client was connected.
public struct ConnectionFacts: Coded {
  public static let blanks = [Self()]

  public var clientID = Bytes()
  public var address = RemoteAddress.unknown
  public var transport = ""
  public var node = ""
  public var terms: ClientTerms?

  private init() {}

  public init(_ client: Client) {
    let status = client.session.status(of: client)
    clientID = status.name.slice(0..<min(status.name.count, Owner.maximumStoredNameLength))
    address = client.address
    transport = client.session.profile.transport.name
    node = client.context.settings.nodeName
    terms = status.terms
  }

  public func coded(by c: Coder) -> Self {
    var facts = Self()
    facts.clientID = c.bytes(clientID, atMost: Owner.maximumStoredNameLength)
    facts.address = c.value(address)
    facts.transport = c.shown(transport)
    facts.node = c.shown(node)
    facts.terms = c.optional(terms)
    return facts
  }
}

/// When and how a `Device` was last connected. Sightings are kept apart from the device list, because nodes need no
/// copy of them.
public struct Sighting: ListedRow {
  public enum Change: Coded {
    case record([Sighting])
    case forget(Bytes)

    public static let blanks: [Self] = [.record([]), .forget(Bytes())]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .record(let sightings): c.kind(0, .record(c.list(sightings, atMost: ListLimits.rowsPerMessage)))
      case .forget(let name): c.kind(1, .forget(c.text(name, atMost: Device.maximumNameLength)))
      }
    }
  }

  public static let feature = FeatureTag(24)
  public static let gauge = FeatureGauge(
    "tidings_devices_seen", "Devices with a generated secret that have signed in at least once.")
  public static let isRestriction = false
  public static let blanks = [Self(name: Bytes(), time: .blank, connection: .blank, reason: "")]
  /// How far, in milliseconds, a sighting's time can lie before the shard's time. Without this bound, a node whose
  /// clock was set back by a day could update no sighting for a day.
  private static let maximumAge: Int64 = 10_000

  public let name: Bytes
  /// The time by the node's clock. The shard clamps it to the `maximumAge` before its own time.
  public private(set) var time: WallTime
  public let connection: ConnectionFacts
  /// Why the connection has ended; empty if it had not.
  public let reason: String

  /// Within one millisecond, the end of a connection counts as the last event.
  private var order: (WallTime, Int) { (time, reason.isEmpty ? 0 : 1) }

  public func coded(by c: Coder) -> Self {
    Self(
      name: c.text(name, atMost: Device.maximumNameLength), time: c.value(time), connection: c.value(connection),
      reason: c.shown(reason))
  }

  public static func requiredAccess(for change: Change) -> RequiredAccess { .admin }

  public static func isUrgent(_ change: Change) -> Bool { if case .forget = change { true } else { false } }

  public static func apply(_ change: Change, to table: inout ListTable<Self>, at time: WallTime) -> Result<
    ListAnswer<Self>, ShardError
  > {
    switch change {
    case .record(let sightings):
      var result = Result<ListAnswer<Self>, ShardError>.success(.changed(nil))
      for var sighting in sightings {
        sighting.time = min(max(sighting.time, WallTime(milliseconds: time.milliseconds &- maximumAge)), time)
        // Each event loop reports at its own pace. A request that a device made on one loop can arrive after the end
        // of its later connection on another.
        if let known = table.rows[sighting.name], known.order > sighting.order { continue }
        if case .failure(let error) = table.store(sighting) { result = .failure(error) }
      }
      return result
    case .forget(let name): return table.remove(named: name)
    }
  }
}
