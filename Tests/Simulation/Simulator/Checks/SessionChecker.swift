internal import Core
internal import MQTTSessions
internal import ShardAPI

/// Checks MQTT sessions and wills. From the committed log, it computes independently who owns each session, which saves
/// are valid, and which wills must be published.
struct SessionChecker {
  /// In seconds. Shorter will delays can end while a client is disconnected. A delay of this length never ends during a
  /// run, even with wrong clocks.
  static let longDelay: UInt32 = 3000

  /// Whether a will must be published.
  enum WillExpectation {
    /// No, because the client is connected.
    case clientConnected
    /// No, because the client disconnected normally or reconnected in time.
    case mustNotBePublished
    /// When its delay has ended, unless the client reconnects before.
    case delayed
    /// Yes.
    case mustBePublished
    /// Unknown, because the session was opened twice with the same request, and by another one in between. The edge had
    /// given up the first attempt.
    case undetermined
  }

  private struct Session {
    var epoch: UInt64
    var nonce: UInt64
    /// Nil while the client is disconnected.
    var owner: EdgeIdentity?
    var expiry: UInt32
    var will: (message: UInt32, delay: UInt32)?
    /// Set if a draining edge has disconnected the client, which has at least `seconds` to reconnect.
    var drained: (at: WallTime, seconds: UInt32)?

    func hasExpired(at time: WallTime) -> Bool {
      drained.map { time.milliseconds - $0.at.milliseconds >= Int64(expiry) * 1000 } ?? false
    }

    /// Whether the client of a drained edge had its time to reconnect.
    func isWillDue(at time: WallTime) -> Bool {
      guard let drained, let will else { return false }
      return time.milliseconds - drained.at.milliseconds >= Int64(max(min(will.delay, expiry), drained.seconds)) * 1000
    }
  }

  /// Indexed by client.
  private var sessions: [Session?]
  /// The number of the newest accepted save in each epoch, indexed by client. Never iterated.
  private var saves: [[UInt64: UInt64]]
  /// The epoch that each opening request has received. The key is its nonce.
  private var epochs: [UInt64: UInt64] = [:]
  /// Never iterated. `willMessages` has the keys in order.
  private var willExpectations: [UInt32: WillExpectation] = [:]
  private var willMessages: [UInt32] = []
  private var publishedWills: Set<UInt32> = []

  /// The name of each client's session, which decides its shard.
  private var names: [Bytes]

  init(clients: Int) {
    names = [Bytes](repeating: Bytes(), count: clients)
    sessions = [Session?](repeating: nil, count: clients)
    saves = [[UInt64: UInt64]](repeating: [:], count: clients)
  }

  static func clientID(of client: Int) -> Bytes { Bytes("c\(client)") }

  /// The client ID of a scenario's own client ends with this character. The scenario checks that session itself.
  static let scriptedMark = "!"

  /// With access rules, the name of a session begins with its owner.
  private static func clientIndex(_ name: Bytes) -> Int? {
    name.text.hasSuffix(scriptedMark) ? nil : Int(name[name.count - 1]) - 48
  }

  mutating func apply(_ change: SessionChange, of shard: ShardHalf, at offset: Offset, _ time: WallTime) {
    switch change {
    case .open(let opening):
      guard let client = Self.clientIndex(opening.client) else { return }
      names[client] = opening.client
      open(client, opening, offset, time)
    case .save(let save), .saveByPatch(let save): recordSave(save)
    case .close(let closing), .closeByPatch(let closing): close(closing, time)
    case .ownerLost(let owner):
      for client in sessions.indices where shard.has(name: names[client]) && sessions[client]?.owner == owner {
        disconnect(client, isNormal: false)
      }
    case .expire(let claim): if let client = Self.clientIndex(claim.client) { expire(client, claim.epoch, time) }
    case .removeWill: break
    }
  }

  /// Only the sessions of drained edges end during a run.
  private mutating func expire(_ client: Int, _ epoch: UInt64, _ time: WallTime) {
    guard let session = sessions[client], session.epoch == epoch, session.owner == nil, session.isWillDue(at: time),
      let will = session.will
    else {
      return
    }
    if willExpectations[will.message] != .undetermined { willExpectations[will.message] = .mustBePublished }
    sessions[client] = session.hasExpired(at: time) ? nil : session
    sessions[client]?.will = nil
  }

  private mutating func open(_ client: Int, _ opening: SessionOpening, _ offset: Offset, _ time: WallTime) {
    var epoch = offset.value
    if let before = sessions[client] {
      if before.nonce == opening.nonce, before.owner == opening.owner { return }
      epoch = before.epoch + 1
      let isResumed = !opening.isClean && !(before.owner != nil && before.expiry == 0) && !before.hasExpired(at: time)
      if let will = before.will, willExpectations[will.message] != .undetermined {
        if before.owner == nil, before.drained != nil {
          let isDue = before.isWillDue(at: time) || (!isResumed && !before.hasExpired(at: time))
          willExpectations[will.message] = isDue ? .mustBePublished : .mustNotBePublished
        } else if before.owner != nil {
          willExpectations[will.message] = !isResumed || will.delay == 0 ? .mustBePublished : .mustNotBePublished
        } else if will.delay > 0 {
          if !isResumed {
            willExpectations[will.message] = .mustBePublished
          } else if will.delay >= SessionChecker.longDelay {
            willExpectations[will.message] = .mustNotBePublished
          }
        }
      }
    }
    var session = Session(epoch: epoch, nonce: opening.nonce, owner: opening.owner, expiry: opening.expiry)
    if let will = opening.will {
      let message = will.record.withUnsafeBytes {
        SimulatedMessage(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)).number
      }
      session.will = (message, will.delay)
      willMessages.append(message)
      willExpectations[message] = epochs[opening.nonce] == nil ? .clientConnected : .undetermined
    }
    sessions[client] = session
    epochs[opening.nonce] = epoch
  }

  private mutating func recordSave(_ save: SessionSave) {
    guard let client = Self.clientIndex(save.claim.client) else { return }
    guard let session = sessions[client], session.epoch == save.claim.epoch, session.owner != nil else { return }
    saves[client][save.claim.epoch] = max(save.number, saves[client][save.claim.epoch] ?? 0)
  }

  private mutating func close(_ closing: SessionClosing, _ time: WallTime) {
    guard let client = Self.clientIndex(closing.save.claim.client) else { return }
    guard let session = sessions[client], session.epoch == closing.save.claim.epoch else { return }
    guard session.owner != nil else {
      // A clean disconnect that arrives after the loss of its edge saves the will, unless its delay has ended.
      if closing.will == .discard, let will = session.will, willExpectations[will.message] == .delayed {
        willExpectations[will.message] = will.delay >= Self.longDelay ? .mustNotBePublished : .undetermined
        sessions[client]?.will = nil
      }
      return
    }
    recordSave(closing.save)
    sessions[client]?.expiry = closing.expiry
    if case .delay(let seconds) = closing.will, session.will != nil {
      sessions[client]?.owner = nil
      sessions[client]?.drained = (time, seconds)
      if let will = session.will, willExpectations[will.message] != .undetermined {
        willExpectations[will.message] = .delayed
      }
      return
    }
    if closing.will == .publishNow { sessions[client]?.will?.delay = 0 }
    disconnect(client, isNormal: closing.will == .discard)
  }

  private mutating func disconnect(_ client: Int, isNormal: Bool) {
    guard let session = sessions[client] else { return }
    sessions[client]?.owner = nil
    if let will = session.will, willExpectations[will.message] != .undetermined {
      willExpectations[will.message] =
        isNormal ? .mustNotBePublished : min(will.delay, session.expiry) == 0 ? .mustBePublished : .delayed
      if isNormal { sessions[client]?.will = nil }
    }
    if session.expiry == 0 { sessions[client] = nil }
  }

  // MARK: Checks

  /// Checks a committed message, which may be a will.
  mutating func checkPublished(_ message: UInt32) -> CheckError? {
    guard let fate = willExpectations[message] else { return nil }
    publishedWills.insert(message)
    switch fate {
    case .clientConnected: return CheckError("will message \(message) was published, although its client is connected")
    case .mustNotBePublished:
      return CheckError(
        "will message \(message) was published, although its client disconnected normally or reconnected in time")
    case .delayed:
      for case let session? in sessions
      where session.will?.message == message && session.will!.delay >= SessionChecker.longDelay {
        return CheckError("will message \(message) was published long before its delay ended")
      }
      return nil
    case .mustBePublished, .undetermined: return nil
    }
  }

  /// Checks a session that an edge has received for its client.
  func checkOpened(_ opened: SessionOpened, of opening: SessionOpening) throws(CheckError) {
    if let client = Self.clientIndex(opening.client), epochs[opening.nonce] != opened.epoch {
      throw CheckError("MQTT client \(client) received a session of epoch \(opened.epoch), which is not committed")
    }
  }

  /// Checks the confirmation of a save that an edge has received.
  func checkSaved(_ claim: SessionClaim, number: UInt64) throws(CheckError) {
    guard let client = Self.clientIndex(claim.client) else { return }
    let newest = saves[client][claim.epoch] ?? 0
    guard newest >= number else {
      let known =
        sessions[client].map { "is in epoch \($0.epoch) \($0.owner == nil ? "without an owner" : "with an owner")" }
        ?? "has ended"
      throw CheckError(
        "save \(number) in epoch \(claim.epoch) of MQTT client \(client) was confirmed, but the newest committed save is \(newest); "
          + "the session \(known)")
    }
  }

  /// A will that should have been published by now.
  var missingWill: UInt32? {
    willMessages.first { message in
      guard !publishedWills.contains(message) else { return false }
      switch willExpectations[message] {
      case .mustBePublished: return true
      case .delayed:
        return sessions.contains {
          $0?.will.map { $0.message == message && $0.delay < SessionChecker.longDelay } ?? false
        }
      case .clientConnected, .mustNotBePublished, .undetermined, nil: return false
      }
    }
  }
}
