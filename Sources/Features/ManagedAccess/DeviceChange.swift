public import Access
public import Core
public import FeatureKit
public import JSON
public import ShardAPI

/// A command that changes the device registry. It carries only hashes: the text of a secret is never sent from the edge
/// that generated it to the shard.
public enum DeviceChange: Coded {
  /// Creates all of them, or none.
  case create([(name: Bytes, secret: DeviceSecret)], permissions: Bytes)
  case rotate(Bytes, to: DeviceSecret, grace: TimeSpan)
  case setPermissions(Bytes, to: Bytes)
  case remove(Bytes)

  public static let longestGrace = TimeSpan.seconds(365 * 86_400)
  public static let blanks = [
    Self.create([], permissions: Bytes()), .rotate(Bytes(), to: .blank, grace: .zero),
    .setPermissions(Bytes(), to: Bytes()),
    .remove(Bytes()),
  ]

  public func coded(by c: Coder) -> Self {
    func name(_ name: Bytes) -> Bytes {
      let name = c.text(name, atMost: Device.maximumNameLength)
      c.require(!name.isEmpty, .invalid("a device has no name"))
      return name
    }
    func permissions(_ text: Bytes) -> Bytes { c.text(text, atMost: Device.maximumPermissionsLength) }
    func list(_ devices: [(name: Bytes, secret: DeviceSecret)]) -> [(name: Bytes, secret: DeviceSecret)] {
      c.list(devices, atMost: ListLimits.rowsPerMessage, blank: (name: Bytes(), secret: .blank)) {
        (name: name($0.name), secret: c.value($0.secret))
      }
    }
    return switch self {
    case .create(let devices, let text): c.kind(0, .create(list(devices), permissions: permissions(text)))
    case .rotate(let device, let secret, let grace):
      c.kind(1, .rotate(name(device), to: c.value(secret), grace: TimeSpan(nanoseconds: c.number(grace.nanoseconds))))
    case .setPermissions(let device, let text): c.kind(2, .setPermissions(name(device), to: permissions(text)))
    case .remove(let device): c.kind(3, .remove(name(device)))
    }
  }
}

extension Device: ListedRow {
  public static let feature = FeatureTag(21)
  public static let gauge = FeatureGauge(
    "tidings_devices", "Devices with a generated secret. Shard 0 stores all of them.")
  public static let isRestriction = false

  public static func requiredAccess(for change: DeviceChange) -> RequiredAccess { .admin }

  public static func isUrgent(_ change: DeviceChange) -> Bool { if case .create = change { false } else { true } }

  /// The secrets are random, so a device that already has the secret of a change shows that the change was sent twice.
  public static func apply(_ change: DeviceChange, to table: inout ListTable<Self>, at time: WallTime) -> Result<
    ListAnswer<Self>, ShardError
  > {
    switch change {
    case .create(let devices, let permissions):
      var new: [Device] = []
      for (name, secret) in devices {
        guard let old = table.rows[name] else {
          new.append(Device(name: name, secret: secret, permissions: permissions, created: time))
          continue
        }
        guard old.secret == secret else { return .success(.exists(name)) }
      }
      guard table.rows.count + new.count <= ListLimits.rows else { return .failure(.quotaExceeded) }
      return new.map { table.store($0) }.last ?? .success(.changed(nil))
    case .rotate(let name, let secret, let grace):
      guard var device = table.rows[name], device.secret != secret else { return .success(.changed(table.rows[name])) }
      device.rotate(to: secret, grace: grace, at: time)
      return table.store(device)
    case .setPermissions(let name, let permissions):
      guard var device = table.rows[name] else { return .success(.changed(nil)) }
      device.permissions = permissions
      return table.store(device)
    case .remove(let name): return table.remove(named: name)
    }
  }
}

extension JSONBuilder {
  /// Writes what administrators see of a stored device, apart from its name.
  public mutating func members(of device: Device) {
    if !device.permissions.isEmpty { member("permissions", text: device.permissions) }
    member("created", device.created)
    if let rotated = device.rotated { member("rotated", rotated) }
    if let previous = device.previous { member("previousSecretExpires", previous.expires) }
  }
}
