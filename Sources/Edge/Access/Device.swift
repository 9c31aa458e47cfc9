internal import COpenSSL
public import Core

/// A device in the cluster's registry: a user with its own permissions and a generated secret as its password.
public struct Device: NamedRow, Coded {
  public static let maximumNameLength = 128
  public static let maximumPermissionsLength = 1024
  public static let blanks = [Device(name: Bytes(), secret: .blank, permissions: Bytes(), created: .blank)]

  public let name: Bytes
  public private(set) var secret: DeviceSecret
  /// The permissions, written as in a rule of the access file, such as `publish sensors/7/#`.
  public var permissions: Bytes { didSet { revision &+= 1 } }
  public let created: WallTime
  public private(set) var rotated: WallTime?
  /// The secret before the last rotation, if it was kept.
  public private(set) var previous: (secret: DeviceSecret, expires: WallTime)?
  /// Counts the changes.
  private var revision: UInt32 = 0

  public init(name: Bytes, secret: DeviceSecret, permissions: Bytes, created: WallTime) {
    self.name = name
    self.secret = secret
    self.permissions = permissions
    self.created = created
  }

  /// Whether the text is a valid device name. Valid names need no escaping in a path, a topic level or the
  /// `Authorization` header.
  public static func isName(_ text: String) -> Bool {
    func isLetterOrDigit(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) || (0x61...0x7a).contains(byte | 0x20) }
    return text.utf8.count <= maximumNameLength && text.utf8.first.map(isLetterOrDigit) == true
      && text.utf8.allSatisfy { isLetterOrDigit($0) || "._@-".utf8.contains($0) }
  }

  /// The old secret remains valid during `grace`.
  public mutating func rotate(to new: DeviceSecret, grace: TimeSpan, at time: WallTime) {
    previous = grace > .zero ? (secret, WallTime(milliseconds: time.milliseconds &+ Int64(grace.milliseconds))) : nil
    secret = new
    rotated = time
    revision &+= 1
  }

  /// The identity of a client whose secret has this `DeviceSecret.key`, or nil if the secret is wrong.
  func identity(proving key: Bytes) -> Identity? {
    var identity = Identity(user: name.text)
    if key == secret.key {
      identity.issuedAt = rotated ?? created
    } else if let previous, key == previous.secret.key {
      identity.issuedAt = created
      identity.expiresAt = previous.expires
    } else {
      return nil
    }
    identity.key = key
    identity.revision = revision
    identity.permissions = parsedPermissions
    return identity
  }

  /// Whether `identity(proving:)` would return the same identity again. This is much faster than calling it.
  func isUnchanged(for identity: Identity) -> Bool { identity.revision == revision && identity.key == secret.key }

  /// The node that stored the permissions has validated them. If an older node cannot parse one of them, it grants
  /// none.
  var parsedPermissions: [Permission] { (try? AccessFile.permissions(parsing: permissions.text)) ?? [] }

  public func coded(by c: Coder) -> Self {
    var device = Device(
      name: c.text(name, atMost: Self.maximumNameLength), secret: c.value(secret),
      permissions: c.text(permissions, atMost: Self.maximumPermissionsLength), created: c.value(created))
    device.rotated = c.optional(rotated)
    device.revision = c.number(revision)
    device.previous = c.optional(previous, blank: (secret: .blank, expires: .blank)) {
      (secret: c.value($0.secret), expires: c.value($0.expires))
    }
    return device
  }
}

/// The stored form of a device's secret: the first half of its SHA-256.
///
/// A secret has 128 random bits, so nobody can guess it, however fast a guess is. It needs neither a slow hash nor a
/// salt, and does not wait at the `PasswordGate`.
public struct DeviceSecret: Hashable, Coded {
  public static let blanks = [DeviceSecret(high: 0, low: 0)]
  static let prefix = "tds_"
  private static let digits = 32
  static let wrongForm =
    "The password is not a device secret. A secret is '\(prefix)' followed by \(digits) lowercase hexadecimal digits."

  private let high: UInt64
  private let low: UInt64

  private init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }

  public init(of text: Bytes) {
    var digest = [UInt64](repeating: 0, count: 4)
    let isDone = digest.withUnsafeMutableBytes { result in
      text.withUnsafeBytes {
        EVP_Digest(
          $0.baseAddress, $0.count, result.baseAddress?.assumingMemoryBound(to: UInt8.self), nil, EVP_sha256(), nil)
      }
    }
    precondition(isDone == 1, "OpenSSL does not support SHA-256")
    self.init(high: UInt64(bigEndian: digest[0]), low: UInt64(bigEndian: digest[1]))
  }

  /// Returns the text of a new secret. `random` must be unpredictable.
  public static func generate(_ random: () -> UInt64) -> String {
    prefix + random().hexadecimal + random().hexadecimal
  }

  /// Whether a password has the form of a secret. It is then compared only with the secrets of devices.
  public static func isSecret(_ password: Bytes) -> Bool {
    password.count == prefix.utf8.count + digits
      && password.withUnsafeBytes { bytes in
        bytes.starts(with: prefix.utf8)
          && bytes.suffix(digits).allSatisfy { (0x30...0x39).contains($0) || (0x61...0x66).contains($0) }
      }
  }

  /// For `Identity.key`.
  var key: Bytes { withUnsafeBytes(of: (high.bigEndian, low.bigEndian)) { Bytes(copying: $0) } }

  public func coded(by c: Coder) -> Self { Self(high: c.number(high), low: c.number(low)) }
}
