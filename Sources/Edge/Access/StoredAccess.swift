public import Core

/// What administrators have stored in the cluster, in addition to the files of each node. A list is nil until the node has received it.
public struct StoredAccess: Sendable {
  public var revocations: SortedRows<StoredRevocation>?
  public var devices: SortedRows<Device>?

  public static let unknown = StoredAccess()
  public static let empty = StoredAccess(revocations: SortedRows(), devices: SortedRows())

  public var isComplete: Bool { revocations != nil && devices != nil }

  /// The revocation that applies to the client; nil if none does.
  public func revocation(of identity: Identity) -> Revocation? {
    guard let revocations, revocations.count > 0 else { return nil }
    let names = [identity.user.map { StoredRevocation.name(.user, $0) }, identity.tokenID.map { StoredRevocation.name(.token, $0) }]
    return names.compactMap { $0.flatMap { revocations[$0]?.rule } }.first { $0.applies(to: identity) }
  }

  /// Whether these lists say nothing new about a client that has signed in earlier.
  public func leavesUnchanged(_ identity: Identity) -> Bool {
    guard revocation(of: identity) == nil else { return false }
    return !identity.isDevice || identity.user.flatMap { devices?[Bytes($0)] }?.isUnchanged(for: identity) == true
  }

  /// Who a device that has signed in is now; nil if its secret is no longer known.
  public func current(_ device: Identity) -> Identity? {
    guard let user = device.user, let key = device.key else { return nil }
    return devices?[Bytes(user)]?.identity(proving: key)
  }
}

/// A user or a token that an administrator has revoked.
public struct StoredRevocation: NamedRow, Coded {
  public enum Kind: String, Sendable, CaseIterable {
    case user, token
  }

  /// Of the name of a user, and of the identifier of a token.
  public static let maximumSubjectLength = 1024
  public static let maximumNameLength = "token:".utf8.count + maximumSubjectLength
  public static let maximumReasonLength = 256
  public static let blanks = [StoredRevocation(name: Bytes("user:"), issuedBefore: nil, reason: Bytes(), author: Bytes(), time: .blank)]

  /// `user:NAME` or `token:ID`.
  public let name: Bytes
  /// Only for a user: its newer tokens, certificates and secrets, and its password, remain valid.
  public let issuedBefore: WallTime?
  public let reason: Bytes
  /// The administrator; empty if it has no `publicName`.
  public let author: Bytes
  public let time: WallTime

  public init(name: Bytes, issuedBefore: WallTime?, reason: Bytes, author: Bytes, time: WallTime) {
    (self.name, self.issuedBefore, self.reason, self.author, self.time) = (name, issuedBefore, reason, author, time)
  }

  public static func name(_ kind: Kind, _ subject: String) -> Bytes { Bytes("\(kind.rawValue):\(subject)") }

  public var kind: Kind { name.withUnsafeBytes { $0.starts(with: "user:".utf8) } ? .user : .token }
  public var subject: String { name.slice(kind.rawValue.utf8.count + 1..<name.count).text }

  /// The same as a line of the access file.
  public var rule: Revocation {
    let text = "revoke \(kind.rawValue) \(subject)" + (issuedBefore.map { " before \($0.timestamp)" } ?? "")
    return Revocation(line: nil, text: text, target: kind == .user ? .user(subject, issuedBefore: issuedBefore) : .token(subject))
  }

  public func coded(by c: Coder) -> Self {
    let name = c.text(name, atMost: Self.maximumNameLength)
    let hasKind = Kind.allCases.contains { kind in name.withUnsafeBytes { $0.starts(with: "\(kind.rawValue):".utf8) } }
    c.require(hasKind, .invalid("a revocation names neither a user nor a token"))
    return Self(
      name: name, issuedBefore: c.optional(issuedBefore), reason: c.text(reason, atMost: Self.maximumReasonLength),
      author: c.text(author, atMost: RecordLayout.longestSender), time: c.value(time))
  }
}
