public import Core
internal import Security

/// The sender of a message that is published after the sender has gone, such as an MQTT will. It is stored with the
/// message, so that the node that publishes it can apply the rules of that moment.
///
/// ```
///   u8 flags (1 from a token, 2 the token itself allows the topic)   optional user, token ID, key, salt of the password
///   optional i64 issued, expires   u32 count of claims, each a name, u32 count and values
/// ```
///
/// A text is u32 length and bytes. An optional field begins with a byte that says whether it is there.
public struct AbsentSender: Sendable {
  /// Without its grants.
  private var identity: Identity
  private var isAllowedByToken: Bool
  /// Changes with the user's password, and reveals nothing about it.
  private var passwordSalt: Bytes?

  public static let anonymous = AbsentSender(.anonymous, password: nil, topic: "")

  public init(_ identity: Identity, password: PasswordCheck?, topic: String) {
    isAllowedByToken = AccessPolicy(AccessFile()).permissions(of: identity).allows(.publish, topic)
    passwordSalt = password?.hash.salt
    self.identity = identity
    self.identity.grants = []
  }

  /// Whether the client could still publish to the topic. A token that has only expired counts: its expiry is a usual
  /// reason to be gone.
  public func mayPublish(to topic: UnsafeRawBufferPointer, by control: AccessControl, at now: WallTime) -> Bool {
    if identity.isDevice {
      return control.policy.stored.current(identity).map { control.policy.permissions(of: $0).allows(.publish, topic) }
        ?? false
    }
    // The client may have continued with newer tokens, long after the key of its first one was retired.
    let hasExpired = identity.expiresAt.map { $0 <= now } ?? false
    guard hasExpired || control.accepts(identity), control.policy.revocation(of: identity) == nil else { return false }
    if let passwordSalt, identity.user.flatMap({ control.passwords.hash(of: $0) })?.salt != passwordSalt {
      return false
    }
    return isAllowedByToken || control.policy.permissions(of: identity).allows(.publish, topic)
  }

  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(UInt8((identity.isFromToken ? 1 : 0) | (isAllowedByToken ? 2 : 0)))
    let fields: [Bytes?] = [
      identity.user.map { Bytes($0) }, identity.tokenID.map { Bytes($0) }, identity.key, passwordSalt,
    ]
    for field in fields {
      buffer.append(UInt8(field == nil ? 0 : 1))
      if let field { Self.append(field, to: &buffer) }
    }
    for time in [identity.issuedAt, identity.expiresAt] {
      buffer.append(UInt8(time == nil ? 0 : 1))
      if let time { buffer.append(littleEndian: time.milliseconds) }
    }
    buffer.append(littleEndian: UInt32(identity.claims.count))
    for (name, values) in identity.claims.sorted(by: { $0.key.precedes($1.key) }) {
      Self.append(name, to: &buffer)
      buffer.append(littleEndian: UInt32(values.count))
      for value in values { Self.append(Bytes(value), to: &buffer) }
    }
  }

  private static func append(_ field: Bytes, to buffer: inout ByteBuffer) {
    buffer.append(littleEndian: UInt32(field.count))
    buffer.append(field)
  }

  /// Returns nil if the bytes end too early.
  public init?(decoding bytes: Bytes) {
    var reader = FieldReader<AbsentSenderError>(bytes.bytes)
    var identity = Identity()
    do throws(AbsentSenderError) {
      let flags = try reader.u8()
      identity.isFromToken = flags & 1 != 0
      identity.user = try reader.optionalField()?.text
      identity.tokenID = try reader.optionalField()?.text
      identity.key = try reader.optionalField()
      let salt = try reader.optionalField()
      if try reader.u8() != 0 { identity.issuedAt = WallTime(milliseconds: try reader.i64()) }
      if try reader.u8() != 0 { identity.expiresAt = WallTime(milliseconds: try reader.i64()) }
      for _ in 0..<(try reader.u32()) {
        let name = try reader.field()
        var values: [String] = []
        for _ in 0..<(try reader.u32()) { values.append(try reader.field().text) }
        identity.claims[name] = values
      }
      self.identity = identity
      isAllowedByToken = flags & 2 != 0
      passwordSalt = salt
    } catch { return nil }
  }
}

private enum AbsentSenderError: FieldReaderError { case truncated }

extension FieldReader where Failure == AbsentSenderError {
  @_lifetime(self: copy self)
  fileprivate mutating func field() throws(AbsentSenderError) -> Bytes {
    let count = Int(try u32())
    let range = try skip(count)
    return Bytes(copying: bytes.extracting(range))
  }

  @_lifetime(self: copy self)
  fileprivate mutating func optionalField() throws(AbsentSenderError) -> Bytes? {
    guard try u8() != 0 else { return nil }
    return try field()
  }
}
