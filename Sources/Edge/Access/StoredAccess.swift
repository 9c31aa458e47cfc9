public import Core

/// The revocations and devices that administrators have stored in the cluster. They apply in addition to each node's
/// access files. A list is nil until the node has received it.
public struct StoredAccess: Sendable {
  public var revocations: SortedRows<StoredRevocation>?
  public var devices: SortedRows<Device>?

  public static let unknown = StoredAccess()
  public static let empty = StoredAccess(revocations: SortedRows(), devices: SortedRows())

  public var isComplete: Bool { revocations != nil && devices != nil }

  /// The revocation that applies to the client; nil if none does.
  public func revocation(of identity: Identity) -> Revocation? {
    guard let revocations, revocations.count > 0 else { return nil }
    let names = [
      identity.user.map { StoredRevocation.name(.user, $0) },
      identity.tokenID.map { StoredRevocation.name(.token, $0) },
    ]
    return names.compactMap { $0.flatMap { revocations[$0]?.rule } }.first { $0.applies(to: identity) }
  }

  /// Whether a client that signed in earlier is unaffected by these lists: it is not revoked, and its device, if it is
  /// one, has not changed.
  public func leavesUnchanged(_ identity: Identity) -> Bool {
    guard revocation(of: identity) == nil else { return false }
    return !identity.isDevice || identity.user.flatMap { devices?[Bytes($0)] }?.isUnchanged(for: identity) == true
  }

  /// The current identity of a device that signed in earlier, or nil if its secret is no longer known.
  public func current(_ device: Identity) -> Identity? {
    guard let user = device.user, let key = device.key else { return nil }
    return devices?[Bytes(user)]?.identity(proving: key)
  }
}

/// An administrator's revocation of a user, of a token, or of one user's `TopicGrant`s for a topic.
public struct StoredRevocation: NamedRow, Coded {
  public enum Kind: String, Sendable, CaseIterable {
    case user, token, topic
  }

  /// The maximum length of a user name or a token identifier.
  public static let maximumSubjectLength = 1024
  public static let maximumNameLength = "topic:".utf8.count + maximumSubjectLength + 1 + Topic.maximumLength
  public static let maximumReasonLength = 256
  public static let blanks = [
    StoredRevocation(name: Bytes("user:"), issuedBefore: nil, reason: Bytes(), author: Bytes(), time: .blank)
  ]

  /// `user:NAME`, `token:ID` or `topic:USER#TOPIC`.
  public let name: Bytes
  /// If set, only tokens, grants, certificates and secrets issued before this time are revoked, and the user's password
  /// remains valid. It is always set for a topic, and never for a token.
  public let issuedBefore: WallTime?
  public let reason: Bytes
  /// The administrator; empty if it has no `publicName`.
  public let author: Bytes
  public let time: WallTime

  public init(name: Bytes, issuedBefore: WallTime?, reason: Bytes, author: Bytes, time: WallTime) {
    self.name = name
    self.issuedBefore = issuedBefore
    self.reason = reason
    self.author = author
    self.time = time
  }

  public static func name(_ kind: Kind, _ subject: String) -> Bytes { Bytes("\(kind.rawValue):\(subject)") }

  /// The name of a topic's revocation. A topic contains `#` only in a final `/#`, so the last other `#` separates the
  /// user from the topic.
  public static func name(ofTopic topic: Bytes, user: String) -> Bytes {
    Bytes(joining: [Bytes("topic:\(user)#"), topic])
  }

  public var kind: Kind {
    name.withUnsafeBytes { $0.starts(with: "user:".utf8) ? .user : $0.starts(with: "topic:".utf8) ? .topic : .token }
  }
  /// The name of the user, or the identifier of the token.
  public var subject: String { name.slice(kind.rawValue.utf8.count + 1..<(topicMark ?? name.count)).text }
  public var topic: Bytes? { topicMark.map { name.slice($0 + 1..<name.count) } }
  private var topicMark: Int? {
    kind == .topic ? name.withUnsafeBytes { $0.dropLast().lastIndex(of: UInt8(ascii: "#")) } : nil
  }

  /// Whether all grants to which it applies have expired, also for a node whose clock is a day behind.
  public func isObsolete(at now: WallTime) -> Bool {
    guard kind == .topic, let issuedBefore else { return false }
    return issuedBefore.milliseconds < now.milliseconds - 2 * Int64(TopicGrant.longestLife.milliseconds)
  }

  /// The same as a line of the access file. Only for a user or a token.
  var rule: Revocation {
    let text = "revoke \(kind.rawValue) \(subject)" + (issuedBefore.map { " before \($0.timestamp)" } ?? "")
    return Revocation(
      line: nil, text: text, target: kind == .user ? .user(subject, issuedBefore: issuedBefore) : .token(subject))
  }

  public func coded(by c: Coder) -> Self {
    let name = c.text(name, atMost: Self.maximumNameLength)
    let hasKind = Kind.allCases.contains { kind in name.withUnsafeBytes { $0.starts(with: "\(kind.rawValue):".utf8) } }
    c.require(hasKind, .invalid("a revocation names no user, token or topic"))
    return Self(
      name: name, issuedBefore: c.optional(issuedBefore), reason: c.text(reason, atMost: Self.maximumReasonLength),
      author: c.text(author, atMost: RecordLayout.longestSender), time: c.value(time))
  }
}
