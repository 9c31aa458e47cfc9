public import Core

/// The owner of something that a client has created: a user, a token without a user, or all anonymous clients together.
///
/// Edges put the owner and a zero byte before each name that a client chooses: the name of a consumer or of a shared
/// subscription, a client identifier, an idempotency key. None of these can contain a zero byte. So a client cannot
/// name what belongs to another owner, and a shard knows from the name whose `Quota` it uses.
public struct Owner: Hashable, Sendable, CustomStringConvertible {
  public static let maximumLength = 159
  /// The most bytes that an owner adds to a name.
  public static let prefixLength = maximumLength + 1

  /// No feature stores a longer name.
  public static let maximumStoredNameLength = prefixLength + 1024
  /// The only owner of a node without access control. It adds nothing to names.
  public static let implicit = Owner(bytes: Bytes())

  /// All clients that have not signed in.
  public static let anonymous = Owner(bytes: Bytes("anonymous"))

  public let bytes: Bytes

  private init(bytes: Bytes) { self.bytes = bytes }

  /// Returns nil unless the text is printable ASCII and short enough. Other strings can be equal with different bytes.
  public init?(_ text: String) {
    guard text.utf8.count <= Self.maximumLength, text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f }) else { return nil }
    bytes = Bytes(text)
  }

  /// The owner of the audit events that report refusals. Like a user, it has a limit on the audit topic, so that
  /// refusals do not evict what administrators have done.
  public static let refusalEvents = Owner(bytes: Bytes("events:refusals"))

  /// The owner of a stored name.
  public init(of name: UnsafeRawBufferPointer) { bytes = Bytes(copying: Owner.split(name).owner) }
  public init(of name: Bytes) { self = name.withUnsafeBytes { Owner(of: $0) } }

  /// The owner of what the node stores on behalf of all clients of an application. No client has this owner, so the key
  /// of a message shows that the node has written it.
  public init(application name: String, forAnonymous isAnonymous: Bool = false) {
    self = Owner((isAnonymous ? "anonymous:" : "application:") + name) ?? .anonymous
  }

  /// The anonymous clients at one IP address. This owner is charged for state that ends with their connections. Its
  /// usage also counts for `anonymous`.
  public init(anonymousAt address: String) { self = Owner("anonymous@" + address) ?? .anonymous }

  public var isAddress: Bool { bytes.withUnsafeBytes { $0.starts(with: "anonymous@".utf8) } }

  public static func isOfApplication(_ owner: UnsafeRawBufferPointer) -> Bool {
    owner.starts(with: "application:".utf8) || owner.starts(with: "anonymous:".utf8)
  }

  /// The name does not say whether a user is a server. Otherwise a user would lose its consumers and sessions when the
  /// operator makes it one. Each request says so, see `AccountID.isServer` and `PublishEntry.isFromServer`.
  public static func tier(of owner: UnsafeRawBufferPointer) -> Quota.Tier {
    if owner.isEmpty { return .server }
    if owner.starts(with: "anonymous".utf8) { return .anonymous }
    return isOfApplication(owner) ? .application : .user
  }

  public var tier: Quota.Tier { bytes.withUnsafeBytes(Self.tier) }

  public var isImplicit: Bool { bytes.isEmpty }
  public var description: String { bytes.text }

  /// The name under which a shard stores what this owner calls `name`.
  public func qualify(_ name: Bytes) -> Bytes {
    isImplicit ? name : Bytes(joining: [bytes, Bytes([0] as [UInt8]), name])
  }
  public func qualify(_ name: String) -> String { isImplicit ? name : "\(self)\0\(name)" }

  /// Replaces the content of `stored`, so that publishing allocates nothing.
  public func qualify(_ name: UnsafeRawBufferPointer, into stored: inout [UInt8]) {
    stored.clear()
    bytes.withUnsafeBytes { stored.append(contentsOf: $0) }
    if !isImplicit { stored.append(0) }
    stored.append(contentsOf: name)
  }

  /// The two parts of a stored name.
  public static func split(_ name: UnsafeRawBufferPointer) -> (
    owner: UnsafeRawBufferPointer, name: UnsafeRawBufferPointer
  ) {
    guard let end = name.prefix(prefixLength).firstIndex(of: 0) else {
      return (UnsafeRawBufferPointer(start: nil, count: 0), name)
    }
    return (name.slice(0..<end), name.slice(end + 1..<name.count))
  }

  /// A stored name as the client has chosen it.
  public static func unqualify(_ name: Bytes) -> Bytes {
    name.slice(name.count - name.withUnsafeBytes { split($0).name.count }..<name.count)
  }
}

extension Owner: Coded {
  public static let blanks = [Owner.implicit]
  public static let canGrow = false

  public func coded(by c: Coder) -> Owner {
    let owner = Owner(c.bytes(bytes, atMost: Owner.maximumLength).text)
    c.require(owner != nil, .invalid("an owner is not printable ASCII"))
    return owner ?? self
  }
}
