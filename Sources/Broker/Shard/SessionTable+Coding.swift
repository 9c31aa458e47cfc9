internal import Core
internal import Feeds

// A session in a snapshot: u64 epoch, identity, nonce and number; u8 flags; u32 expiry; the owner (two u64), or i64 time of the
// disconnect; with a will u32 delay and the record; with a scheduled will i64 due time; subscriptions; progress.

private let hasOwner: UInt8 = 1
private let wasPresent: UInt8 = 2
private let wasExact: UInt8 = 4
private let isExact: UInt8 = 8
private let hasWill: UInt8 = 16
private let hasWillDueTime: UInt8 = 32

extension ByteBuffer {
  mutating func append(_ session: StoredSession) {
    append(littleEndian: session.epoch)
    append(littleEndian: session.identity)
    append(littleEndian: session.nonce)
    append(littleEndian: session.lastSave)
    var flags: UInt8 = 0
    if session.owner != nil { flags |= hasOwner }
    if session.wasPresent { flags |= wasPresent }
    if session.wasExact { flags |= wasExact }
    if session.isExact { flags |= isExact }
    if session.will != nil { flags |= hasWill }
    if session.willDue != nil { flags |= hasWillDueTime }
    append(flags)
    append(littleEndian: session.expiry)
    if let owner = session.owner { append(owner) } else { append(littleEndian: session.disconnectedAt.milliseconds) }
    if let will = session.will {
      append(littleEndian: will.delay)
      append(longField: will.record)
    }
    if let due = session.willDue { append(littleEndian: due.milliseconds) }
    append(longField: session.subscriptions)
    append(longField: session.progress)
  }

  /// Appends a session change after its length.
  mutating func append(lengthPrefixed change: SessionChange) {
    let start = count
    append(littleEndian: UInt32(0))
    append(change)
    store(littleEndian: UInt32(count - start - 4), at: start)
  }
}

extension FieldReader<FormatError> {
  @_lifetime(self: copy self)
  mutating func longField() throws(FormatError) -> Bytes { Bytes(copying: bytes.extracting(try skip(Int(try u32())))) }

  @_lifetime(self: copy self)
  mutating func session() throws(FormatError) -> StoredSession {
    let epoch = try u64()
    let identity = try u64()
    let nonce = try u64()
    let number = try u64()
    let flags = try u8()
    var session = StoredSession(epoch: epoch, identity: identity, nonce: nonce, expiry: try u32())
    session.lastSave = number
    session.wasPresent = flags & wasPresent != 0
    session.wasExact = flags & wasExact != 0
    session.isExact = flags & isExact != 0
    if flags & hasOwner != 0 { session.owner = SessionOwner(high: try u64(), low: try u64()) } else { session.disconnectedAt = try time() }
    if flags & hasWill != 0 {
      let delay = try u32()
      session.will = SessionWill(record: try longField(), delay: delay)
    }
    if flags & hasWillDueTime != 0 { session.willDue = try time() }
    session.subscriptions = try longField()
    session.progress = try longField()
    return session
  }

  /// Reads a 32-bit length and the session change after it.
  @_lifetime(self: copy self)
  mutating func lengthPrefixedSessionChange() throws(FormatError) -> SessionChange {
    let range = try skip(Int(try u32()))
    var reader = FieldReader<FormatError>(bytes.extracting(range))
    let found: SessionChange?
    do throws(FormatError) { found = try reader.sessionChange() } catch { throw FormatError(reason: "truncated session change") }
    guard let change = found, reader.isAtEnd else { throw FormatError(reason: "invalid session change") }
    return change
  }
}
