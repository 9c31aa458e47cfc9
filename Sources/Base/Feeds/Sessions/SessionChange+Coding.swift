public import Core

// A change is u8 kind, then
//   1 open        client   owner   u64 nonce   u8 flags (1 clean, 2 will)   u32 expiry   with a will u32 delay and a long field
//   2 save        claim   u64 number   u8 flags (1 subscriptions, 2 progress)   a long field for each flag
//   3 close       a save   u32 expiry   u8 action for the will (1 discard, 2 publish, 3 delay and u32 seconds)
//   4 ownerLost   owner
//   5 expire      claim
//   6 removeWill  u64 number
// A client is u16 length and bytes, an owner two u64, a claim a client and u64 epoch, a long field u32 length and bytes. Numbers are
// little-endian. The log and the messages between nodes use the same format.

private enum Kind: UInt8 {
  case open = 1
  case save = 2
  case close = 3
  case ownerLost = 4
  case expire = 5
  case removeWill = 6
}

private enum WillCode: UInt8 {
  case discard = 1
  case publish = 2
  case delay = 3
}

private let isClean: UInt8 = 1
private let hasWill: UInt8 = 2
private let hasSubscriptions: UInt8 = 1
private let hasProgress: UInt8 = 2

extension ByteBuffer {
  public mutating func append(_ change: SessionChange) {
    switch change {
    case .open(let opening):
      append(Kind.open.rawValue)
      append(client: opening.client)
      append(opening.owner)
      append(littleEndian: opening.nonce)
      append((opening.isClean ? isClean : 0) | (opening.will != nil ? hasWill : 0))
      append(littleEndian: opening.expiry)
      if let will = opening.will {
        append(littleEndian: will.delay)
        append(longField: will.record)
      }
    case .save(let save):
      append(Kind.save.rawValue)
      append(save)
    case .close(let closing):
      append(Kind.close.rawValue)
      append(closing.save)
      append(littleEndian: closing.expiry)
      switch closing.will {
      case .discard: append(WillCode.discard.rawValue)
      case .publish: append(WillCode.publish.rawValue)
      case .delay(let seconds):
        append(WillCode.delay.rawValue)
        append(littleEndian: seconds)
      }
    case .ownerLost(let owner):
      append(Kind.ownerLost.rawValue)
      append(owner)
    case .expire(let claim):
      append(Kind.expire.rawValue)
      append(claim)
    case .removeWill(let number):
      append(Kind.removeWill.rawValue)
      append(littleEndian: number)
    }
  }

  public mutating func append(_ owner: SessionOwner) {
    append(littleEndian: owner.high)
    append(littleEndian: owner.low)
  }

  public mutating func append(_ claim: SessionClaim) {
    append(client: claim.client)
    append(littleEndian: claim.epoch)
  }

  private mutating func append(_ save: SessionSave) {
    append(save.claim)
    append(littleEndian: save.number)
    append((save.subscriptions != nil ? hasSubscriptions : 0) | (save.progress != nil ? hasProgress : 0))
    if let subscriptions = save.subscriptions { append(longField: subscriptions) }
    if let progress = save.progress { append(longField: progress) }
  }

  private mutating func append(client: Bytes) {
    append(littleEndian: UInt16(clamping: client.count))
    append(client.bytes)
  }

  public mutating func append(longField bytes: Bytes) {
    append(littleEndian: UInt32(bytes.count))
    append(bytes.bytes)
  }
}

extension FieldReader {
  /// Nil if the bytes are not a valid change. Throws if they end too early.
  @_lifetime(self: copy self)
  public mutating func sessionChange() throws(Failure) -> SessionChange? {
    guard let kind = Kind(rawValue: try u8()) else { return nil }
    switch kind {
    case .open: return try opening().map { .open($0) }
    case .save: return try save().map { .save($0) }
    case .close:
      guard let save = try save() else { return nil }
      let expiry = try u32()
      switch WillCode(rawValue: try u8()) {
      case .discard: return .close(SessionClosing(save, expiry: expiry, will: .discard))
      case .publish: return .close(SessionClosing(save, expiry: expiry, will: .publish))
      case .delay: return .close(SessionClosing(save, expiry: expiry, will: .delay(seconds: try u32())))
      case nil: return nil
      }
    case .ownerLost: return .ownerLost(try sessionOwner())
    case .expire: return try sessionClaim().map { .expire($0) }
    case .removeWill: return .removeWill(try u64())
    }
  }

  @_lifetime(self: copy self)
  private mutating func opening() throws(Failure) -> SessionOpening? {
    guard let client = try client() else { return nil }
    let owner = try sessionOwner()
    let nonce = try u64()
    let flags = try u8()
    guard flags <= isClean | hasWill else { return nil }
    var opening = SessionOpening(client: client, owner: owner, nonce: nonce, isClean: flags & isClean != 0, expiry: try u32(), will: nil)
    if flags & hasWill != 0 {
      let delay = try u32()
      guard let record = try longField(atMost: SessionChange.maximumWillLength) else { return nil }
      opening.will = SessionWill(record: record, delay: delay)
    }
    return opening
  }

  @_lifetime(self: copy self)
  private mutating func save() throws(Failure) -> SessionSave? {
    guard let claim = try sessionClaim() else { return nil }
    var save = SessionSave(claim, number: try u64(), subscriptions: nil, progress: nil)
    let flags = try u8()
    guard flags <= hasSubscriptions | hasProgress else { return nil }
    if flags & hasSubscriptions != 0 {
      guard let subscriptions = try longField(atMost: SessionChange.maximumPartLength) else { return nil }
      save.subscriptions = subscriptions
    }
    if flags & hasProgress != 0 {
      guard let progress = try longField(atMost: SessionChange.maximumPartLength) else { return nil }
      save.progress = progress
    }
    return save
  }

  @_lifetime(self: copy self)
  public mutating func sessionOwner() throws(Failure) -> SessionOwner { SessionOwner(high: try u64(), low: try u64()) }

  @_lifetime(self: copy self)
  public mutating func sessionClaim() throws(Failure) -> SessionClaim? {
    guard let client = try client() else { return nil }
    return SessionClaim(client: client, epoch: try u64())
  }

  @_lifetime(self: copy self)
  private mutating func client() throws(Failure) -> Bytes? {
    let length = Int(try u16())
    guard length <= SessionChange.maximumClientLength else { return nil }
    return Bytes(copying: bytes.extracting(try skip(length)))
  }

  @_lifetime(self: copy self)
  public mutating func longField(atMost limit: Int) throws(Failure) -> Bytes? {
    let length = Int(try u32())
    guard length <= limit else { return nil }
    return Bytes(copying: bytes.extracting(try skip(length)))
  }
}
