public import Core

/// A client's IP address, grouped in the two ways by which wrong passwords are counted.
public struct ClientSource: Sendable {
  /// One machine or household: an IPv4 address, or an IPv6 /64, within which a machine can choose any address.
  let address: (high: UInt64, low: UInt64)
  /// The largest range that one customer of an internet provider usually has: an IPv4 address, or an IPv6 /48.
  let network: (high: UInt64, low: UInt64)
  /// The address, for the log.
  public let text: String

  /// For a client whose address is not known, because its connection has just ended.
  public static let unknown = ClientSource(high: 0, low: 0, text: "unknown")

  /// Takes the two halves of an IPv6 address. An IPv4 address is mapped to IPv6.
  public init(high: UInt64, low: UInt64, text: String) {
    let isIPv4 = high == 0 && low >> 32 == 0xffff
    address = (high, isIPv4 ? low : 0)
    network = (high & ~0xffff, isIPv4 ? low : 0)
    self.text = text
  }
}

/// One attempt to sign in with a name and a password, as `PasswordGate` sees it. It holds keyed hashes instead of the
/// name and the password, and looks the same whether or not the user exists.
public struct PasswordAttempt: Sendable {
  public let source: ClientSource
  let password: CredentialDigest
  let name: CredentialDigest
  let network: CredentialDigest
  let nameAtAddress: CredentialDigest

  /// `key` is secret and random, and the same for all event loops of a node.
  public init(user: String, password: Bytes, from source: ClientSource, key: Bytes) {
    func digest(_ kind: UInt8, _ user: String, _ place: (high: UInt64, low: UInt64)) -> CredentialDigest {
      var message = ByteBuffer()
      message.append(kind)
      message.append(littleEndian: place.high)
      message.append(littleEndian: place.low)
      message.append(text: user)
      return CredentialDigest(.token(message.freeze()), key: key)
    }
    self.source = source
    self.password = CredentialDigest(.password(user: user, password: password), key: key)
    name = digest(0, user, (0, 0))
    network = digest(1, "", source.network)
    nameAtAddress = digest(2, user, source.address)
  }
}
