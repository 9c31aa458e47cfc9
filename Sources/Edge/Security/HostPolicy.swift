public import Core

/// Checks the `Host` header against the names that the node may be reached by, to prevent DNS rebinding.
///
/// An attacker can make their own domain resolve to the node's address. A browser then treats the node as part of the
/// attacker's site, so the origin check passes. Only the host name gives the attack away.
public struct HostPolicy: Sendable, Hashable {
  /// In lower case. A pattern that begins with `*` matches all names that end with its rest.
  private var patterns: [[UInt8]]
  private var allowsPrivateNames = false

  /// Parses the values of `--hosts`: names, `*.example.com` for all subdomains, or `*`.
  public init(reading names: [String]) throws(TextParseError) {
    for name in names where name != "*" {
      let rest = name.utf8.starts(with: "*.".utf8) ? String(name.dropFirst(2)) : name
      guard let parsed = HostAndPort(rest), parsed.port == nil,
        rest.utf8.allSatisfy({ $0 < 0x80 && $0 != UInt8(ascii: "*") })
      else {
        throw TextParseError(
          "“\(name)” is not a host name; use events.example.com or *.example.com, without a scheme or a port")
      }
    }
    patterns = names.map { $0.utf8.map(\.inLowerCase) }
  }

  /// Allows only what is always allowed: IP addresses, and names that are added with `including`.
  public init() { patterns = [] }

  /// Adds `localhost` and the node's own names. With `privateNames`, it also allows names that cannot be registered on
  /// the internet, such as those of containers.
  public func including(_ ownNames: [String], privateNames: Bool) -> HostPolicy {
    var policy = self
    let names =
      ["localhost", "*.localhost"] + ownNames.filter { $0 != "*" }
      + (privateNames ? ["*.local", "*.internal", "*.svc"] : [])
    policy.patterns += names.map { $0.utf8.map(\.inLowerCase) }
    policy.allowsPrivateNames = privateNames
    return policy
  }

  /// Whether the node answers to this valid value of `Host`. It allocates nothing.
  public func allows(_ header: UnsafeRawBufferPointer, isFromBrowser: () -> Bool) -> Bool {
    let name = header.prefix { $0 != UInt8(ascii: ":") }
    // An IP address involves no DNS lookup, so it cannot be rebound.
    if name.first == UInt8(ascii: "[") || name.allSatisfy({ $0 == UInt8(ascii: ".") || $0 &- UInt8(ascii: "0") < 10 }) {
      return true
    }
    for pattern in patterns {
      let isWildcard = pattern.first == UInt8(ascii: "*")
      let (wanted, found) = isWildcard ? (pattern.dropFirst(), name.suffix(pattern.count - 1)) : (pattern[...], name)
      if wanted.elementsEqual(found, by: { $0 == $1.inLowerCase }) { return true }
    }
    // Only the local network can give an address to a name without a dot.
    return !name.contains(UInt8(ascii: ".")) && (allowsPrivateNames || !isFromBrowser())
  }
}

extension UInt8 {
  fileprivate var inLowerCase: UInt8 { self &- UInt8(ascii: "A") < 26 ? self | 0x20 : self }
}
