public import Core

/// The secret from which TLS session tickets get their keys. All nodes of a cluster derive the same keys, so a client
/// can resume its session at any of them.
public struct SessionTicketSecret: Sendable, CustomStringConvertible, CustomReflectable {
  /// How long a key encrypts new tickets. It still decrypts tickets for as long again.
  public static let period = TimeSpan.seconds(12 * 3600)

  private let key: SealKey

  init(_ key: SealKey) { self.key = key }

  /// For a node without a cluster secret. `random` has 32 new random bytes from the operating system.
  public init(random: RawSpan) { key = SealKey(random) }

  public func key(forPeriod period: UInt64) -> SessionTicketKey {
    let name = HKDF.deriveKey(key, "tidings ticket v1 name", context: period.littleEndianBytes.span.bytes)
    return SessionTicketKey(
      name: name,
      cipherKey: HKDF.deriveKey(key, "tidings ticket v1 cipher", context: period.littleEndianBytes.span.bytes),
      authenticationKey: HKDF.deriveKey(key, "tidings ticket v1 mac", context: period.littleEndianBytes.span.bytes))
  }

  public static func period(at time: WallTime) -> UInt64 {
    UInt64(max(0, time.milliseconds)) / UInt64(period.milliseconds)
  }

  public var description: String { "a secret" }
  public var customMirror: Mirror { Mirror(self, children: [:]) }
}

/// The keys of one period.
public struct SessionTicketKey: Sendable {
  /// A ticket begins with the first 16 bytes of this name, unencrypted.
  public let name: SealKey
  public let cipherKey: SealKey
  public let authenticationKey: SealKey

  public static let nameLength = 16
}

extension UInt64 {
  fileprivate var littleEndianBytes: InlineArray<8, UInt8> {
    InlineArray { UInt8(truncatingIfNeeded: self >> UInt64(8 * $0)) }
  }
}
