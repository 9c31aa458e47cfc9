internal import Access
internal import Core
internal import EdgeKit
internal import JSON
internal import MQTT
internal import MQTTSessions
internal import ManagedAccess
internal import ShardAPI

/// The state of one device, merged from the findings about it. Their order does not matter.
final class DeviceRow {
  let name: Bytes
  let owner: Owner
  private(set) var device: Device?
  private var connectionCount = 0
  /// The most informative connection: MQTT before other transports, and then the newest.
  private var connection: DeviceConnection?
  /// The disconnected session that was used last.
  private var session: SessionSummary?
  private var sighting: Sighting?

  init(name: Bytes, owner: Owner) {
    self.name = name
    self.owner = owner
  }

  func add(_ finding: DeviceScan.Finding) {
    switch finding {
    case .connection(let new):
      func weight(_ connection: DeviceConnection) -> (Int, WallTime) {
        (connection.facts.terms == nil ? 0 : 1, connection.since)
      }
      connectionCount += 1
      if connection.map({ weight($0) < weight(new) }) ?? true { connection = new }
    case .session(let new):
      guard let left = new.disconnectedAt else { return }
      if session?.disconnectedAt.map({ $0 < left }) ?? true { session = new }
    case .sighting(let new): sighting = new
    case .device(let new):
      device = new
      // It belongs to an earlier device with this name.
      if let time = sighting?.time, time < new.created { sighting = nil }
    }
  }

  var connectedSince: WallTime? { connection?.since }
  /// Only for a device that is offline.
  var lastSeen: WallTime? { [sighting?.time, session?.disconnectedAt].compactMap(\.self).max() }

  var clientID: Bytes {
    let known = [connection?.facts.clientID, sighting?.connection.clientID, session.map { Owner.unqualify($0.client) }]
    return known.compactMap(\.self).first { !$0.isEmpty } ?? Bytes()
  }

  /// Whether the device is revoked. A revocation with `before` counts only if it covers the device's current secret. It
  /// does not count for other clients, which may have newer credentials.
  func isRevoked(by policy: AccessPolicy?) -> Bool {
    guard let policy, let user = owner.user else { return false }
    var identity = Identity(user: user)
    identity.issuedAt = device.map { $0.rotated ?? $0.created } ?? WallTime(milliseconds: .max)
    return policy.revocation(of: identity) != nil
  }

  func write(by policy: AccessPolicy?, into json: inout JSONBuilder) {
    json.member("name", name.text)
    json.member("state", connection != nil ? "online" : device != nil && lastSeen == nil ? "never-seen" : "offline")
    if isRevoked(by: policy) { json.member("revoked", true) }
    if let user = owner.user { json.member("user", user) }
    if !owner.isImplicit { json.member("owner", owner.description) }
    if !clientID.isEmpty { json.member("clientId", String(clientID, cutAt: ClientTerms.shownBytes)) }
    if let connection {
      json.member("since", connection.since)
      json.member("connections", connectionCount)
      json.members(of: connection.facts)
    } else if let lastSeen {
      json.member("lastSeen", lastSeen)
      writeLastConnection(into: &json)
    }
    writeSession(into: &json)
    if let device { json.members(of: device) }
  }

  private func writeLastConnection(into json: inout JSONBuilder) {
    if let sighting {
      if !sighting.reason.isEmpty { json.member("reason", sighting.reason) }
      json.members(of: sighting.connection)
    } else if let terms = session?.terms {
      json.member("transport", "mqtt")
      if let version = MQTTVersion(rawValue: terms.version) { json.member("protocolVersion", version.number) }
      json.member("keepAlive", Int(terms.keepAlive))
    }
  }

  private func writeSession(into json: inout JSONBuilder) {
    if let expiry = connection?.facts.terms?.sessionExpiry, expiry > 0 {
      json.object("session") { $0.member("expiry", Int(expiry)) }
    } else if let session {
      json.object("session") { $0.members(timesOf: session) }
    }
  }
}

extension DeviceScan.Finding {
  var owner: Owner {
    switch self {
    case .connection(let connection): connection.owner
    case .session(let session): Owner(of: session.client)
    case .sighting(let sighting): Owner(identity: Identity(user: sighting.name.text))
    case .device(let device): Owner(identity: Identity(user: device.name.text))
    }
  }

  /// Nil for a finding that is about a whole user.
  var clientID: Bytes? {
    switch self {
    case .connection(let connection): connection.facts.clientID
    case .session(let session): Owner.unqualify(session.client)
    case .sighting, .device: nil
    }
  }
}

extension JSONBuilder {
  fileprivate mutating func members(of facts: ConnectionFacts) {
    if let address = facts.address.text { member("address", address) }
    member("node", facts.node)
    member("transport", facts.transport)
    if let terms = facts.terms { members(of: terms) }
  }

  mutating func members(of terms: ClientTerms) {
    member("protocolVersion", terms.version)
    member("keepAlive", Int(terms.keepAlive))
    guard let will = terms.will else { return }
    object("will") { json in
      json.member("topic", String(will.topic, cutAt: ClientTerms.shownBytes))
      json.member("payload", String(will.payload, cutAt: ClientTerms.shownBytes))
      json.member("qos", Int(will.qos))
      json.member("retain", will.isRetained)
      json.member("delay", Int(will.delay))
    }
  }

  mutating func members(timesOf session: SessionSummary) {
    member("expiry", Int(session.expiry))
    if let time = session.expiresAt { member("expiresAt", time) }
    if let time = session.willDue { member("willAt", time) }
  }
}
