import Core
import ShardAPI
import Testing

@testable import MQTTSessions
@testable import Shard

/// MQTT sessions in the state of their shard, changed through the log.
@Suite struct SessionTableTests {
  private struct Fixture {
    var state = ShardState(tables: .ofFeatures)
    var log = LogWriter()
    var nonce: UInt64 = 0
    /// The first epoch of each client's session. The tests count epochs from 1.
    var firstEpochs: [String: UInt64] = [:]
    let one = EdgeIdentity(1)
    let two = EdgeIdentity(2)

    mutating func change(_ change: SessionChange) throws -> Outcome {
      try state.apply(log.command([.session(change)]))[0]
    }

    mutating func wait(seconds: Int) {
      log.time = WallTime(milliseconds: log.time.milliseconds + Int64(seconds) * 1000)
    }

    mutating func open(
      _ client: String, _ owner: EdgeIdentity? = nil, clean: Bool = false, expiry: UInt32 = 100, will: String? = nil,
      delay: UInt32 = 0, nonce given: UInt64? = nil
    ) throws -> SessionOpened {
      nonce += 1
      let will = will.map { SessionWill(record: Bytes($0), delay: delay) }
      let opening = SessionOpening(
        client: Bytes(client), owner: owner ?? one, nonce: given ?? nonce, isClean: clean, expiry: expiry, will: will)
      let isNew = state.sessions[Bytes(client)] == nil
      guard case .session(let opened, of: _, ended: _, heldBy: _) = try change(.open(opening)) else {
        throw Unexpected()
      }
      if isNew { firstEpochs[client] = opened.epoch }
      return opened
    }

    mutating func save(_ client: String, _ epoch: UInt64, _ number: UInt64, _ progress: String) throws -> Outcome {
      try change(.save(makeSave(client, epoch, number, progress)))
    }

    func makeSave(_ client: String, _ epoch: UInt64, _ number: UInt64, _ progress: String) -> SessionSave {
      SessionSave(
        SessionClaim(client: Bytes(client), epoch: epoch - 1 + (firstEpochs[client] ?? 1)), number: number,
        subscriptions: Bytes("s"), progress: Bytes(progress))
    }

    mutating func close(
      _ client: String, _ epoch: UInt64, expiry: UInt32 = 100, will: SessionClosing.WillAction = .discard
    ) throws -> Outcome {
      try change(.close(SessionClosing(makeSave(client, epoch, .max, "closed"), expiry: expiry, will: will)))
    }

    /// Applies the changes that a leader would propose now, and returns their number.
    mutating func sweep() throws -> Int {
      let due = state.sessions.dueSessions(at: log.time, examining: .max / 2, atMost: 1000)
      for claim in due { _ = try change(.expire(claim)) }
      return due.count
    }

    var wills: [String] { state.sessions.dueWills.map { $0.record.text } }
  }

  private struct Unexpected: Error {}

  @Test("A split gives each session with its owner, and each due will, to the shard of its client")
  func halves() throws {
    var scene = Fixture()
    let names = (0..<20).map { "client-\($0)" }
    // The second connection makes the will of the first one due.
    for name in names + names { _ = try scene.open(name, will: name) }
    let map = ShardMap(2)
    for shard in map.all {
      var table = scene.state.sessions
      table.keep(ShardHalf(shard, in: map))
      let own = names.filter { map.shard(storing: Bytes($0)) == shard }
      #expect(names.filter { table[Bytes($0)] == scene.state.sessions[Bytes($0)] } == own)
      #expect(table.owners == [scene.one: own.count])
      #expect(table.dueWills.map(\.record.text) == own && table.newestWill == 20)
    }
  }

  @Test("A session resumes as it was saved, with a new epoch and the same identity; with a clean start it does not")
  func resumes() throws {
    var scene = Fixture()
    let first = try scene.open("c")
    #expect(first.kept == nil && first.epoch == 1)
    #expect(try scene.save("c", 1, 1, "early") == .done)
    #expect(try scene.save("c", 1, 3, "late") == .done)
    // A save that arrives late has no effect.
    #expect(try scene.save("c", 1, 2, "middle") == .done)
    let second = try scene.open("c", scene.two)
    #expect(
      second
        == SessionOpened(
          epoch: 2, identity: first.identity,
          kept: SavedSession(subscriptions: Bytes("s"), progress: Bytes("late"), isExact: false)))
    #expect(try scene.close("c", 2) == .done)
    let third = try scene.open("c")
    #expect(third.kept == SavedSession(subscriptions: Bytes("s"), progress: Bytes("closed"), isExact: true))
    let clean = try scene.open("c", clean: true)
    #expect(clean.kept == nil && clean.epoch == first.epoch + 3 && clean.identity != first.identity)
    #expect(try scene.open("c").kept == SavedSession(subscriptions: Bytes(), progress: Bytes(), isExact: false))
  }

  @Test("Only the current owner can save or close a session, and after the closing nobody can save it")
  func fencing() throws {
    var scene = Fixture()
    _ = try scene.open("c", scene.one)
    _ = try scene.open("c", scene.two)
    #expect(try scene.save("c", 1, 9, "old") == .refused(.sessionLost))
    #expect(try scene.close("c", 1) == .refused(.sessionLost))
    #expect(scene.state.sessions.holds(SessionClaim(client: Bytes("c"), epoch: 2), scene.two))
    #expect(!scene.state.sessions.holds(SessionClaim(client: Bytes("c"), epoch: 2), scene.one))
    #expect(try scene.close("c", 2) == .done)
    // The reply may have been lost, so a repeated closing gets the same reply.
    #expect(try scene.close("c", 2) == .done)
    #expect(try scene.save("c", 2, 9, "late") == .refused(.sessionLost))
    #expect(try scene.save("nobody", 1, 1, "x") == .refused(.sessionLost))
  }

  @Test("A closing is refused if the owner has timed out in the meantime")
  func lateClosing() throws {
    var scene = Fixture()
    _ = try scene.open("c", scene.one)
    _ = try scene.change(.ownerLost(scene.one))
    #expect(try scene.close("c", 1) == .refused(.sessionLost))
    #expect(try scene.open("c").kept?.progress != Bytes("closed"))
  }

  @Test("The repeated closing of an old session does not close the next session of the same client")
  func closingOfEarlierSession() throws {
    var scene = Fixture()
    let first = try scene.open("c", expiry: 0, will: "first")
    let closing = SessionClosing(scene.makeSave("c", 1, 1, "x"), expiry: 0, will: .publish)
    #expect(try scene.change(.close(closing)) == .done)
    #expect(scene.wills == ["first"])
    let second = try scene.open("c", scene.two, expiry: 0, will: "second")
    #expect(second.epoch > first.epoch && second.kept == nil)
    #expect(try scene.change(.close(closing)) == .refused(.sessionLost))
    #expect(scene.wills == ["first"])
    #expect(scene.state.sessions.holds(SessionClaim(client: Bytes("c"), epoch: second.epoch), scene.two))
  }

  @Test("A repeated opening has no further effect, and only the first reply names the previous owner")
  func openingTwice() throws {
    var scene = Fixture()
    _ = try scene.open("c", scene.one, nonce: 70)
    let opening = SessionOpening(client: Bytes("c"), owner: scene.two, nonce: 71, isClean: false, expiry: 9, will: nil)
    let opened = SessionOpened(
      epoch: 2, identity: 70, kept: SavedSession(subscriptions: Bytes(), progress: Bytes(), isExact: false))
    let claim = SessionClaim(client: Bytes("c"), epoch: 1)
    #expect(try scene.change(.open(opening)) == .session(opened, of: Bytes("c"), ended: claim, heldBy: scene.one))
    #expect(try scene.change(.open(opening)) == .session(opened, of: Bytes("c"), ended: nil, heldBy: nil))
    // The repeated reply also reports a new session. Otherwise the client would not subscribe again.
    let fresh = SessionOpening(client: Bytes("new"), owner: scene.two, nonce: 72, isClean: false, expiry: 9, will: nil)
    #expect(try scene.change(.open(fresh)) == scene.change(.open(fresh)))
    #expect(scene.state.sessions["new".bytes]?.kept == nil)
  }

  @Test(
    "A session expires after its interval and never while its client is connected; with an interval of 0 it ends with the connection"
  )
  func expiry() throws {
    var scene = Fixture()
    _ = try scene.open("short", expiry: 0)
    _ = try scene.open("long", expiry: 100)
    _ = try scene.open("ever", expiry: .max)
    #expect(try scene.save("short", 1, 1, "x") == .done)
    #expect(scene.state.sessions["short".bytes]?.progress == Bytes())
    scene.wait(seconds: 1000)
    #expect(try scene.sweep() == 0)
    _ = try scene.close("short", 1, expiry: 0)
    _ = try scene.close("long", 1)
    _ = try scene.close("ever", 1, expiry: .max)
    #expect(scene.state.sessions.count == 2)
    scene.wait(seconds: 99)
    #expect(try scene.sweep() == 0)
    scene.wait(seconds: 1)
    #expect(try scene.sweep() == 1)
    #expect(scene.state.sessions.count == 1)
    scene.wait(seconds: 1_000_000)
    #expect(try scene.sweep() == 0)
    #expect(scene.state.sessions.connectedCount == 0)
    // A session that has expired but was not removed yet does not resume.
    _ = try scene.open("again", expiry: 5)
    _ = try scene.close("again", 1, expiry: 5)
    scene.wait(seconds: 6)
    #expect(try scene.open("again").kept == nil)
  }

  @Test("The sessions of a lost edge are closed by several commands if it had very many")
  func manySessions() throws {
    var scene = Fixture()
    for number in 0..<SessionTable.sessionsPerLoss + 5 { _ = try scene.open("c\(number)") }
    _ = try scene.change(.ownerLost(scene.one))
    #expect(scene.state.sessions.connectedCount == 5)
    _ = try scene.change(.ownerLost(scene.one))
    #expect(scene.state.sessions.owners.isEmpty)
  }

  @Test("After a client is lost, its will is published once: after its delay, or when the session ends")
  func wills() throws {
    var scene = Fixture()
    _ = try scene.open("now", will: "now", delay: 0)
    _ = try scene.open("later", will: "later", delay: 30)
    _ = try scene.open("end", expiry: 10, will: "end", delay: 30)
    _ = try scene.open("left", will: "left")
    _ = try scene.open("back", will: "back", delay: 5)
    _ = try scene.close("left", 1, will: .discard)
    #expect(try scene.change(.ownerLost(scene.one)) == .done)
    #expect(scene.wills == ["now"])
    _ = try scene.open("back", scene.two)
    scene.wait(seconds: 10)
    #expect(try scene.sweep() == 1)
    #expect(scene.wills == ["now", "end"])
    #expect(scene.state.sessions["end".bytes] == nil)
    scene.wait(seconds: 20)
    #expect(try scene.sweep() == 1)
    #expect(try scene.sweep() == 0)
    #expect(scene.wills == ["now", "end", "later"])
    #expect(scene.state.sessions["later".bytes] != nil)
    #expect(try scene.change(.removeWill(2)) == .done)
    #expect(scene.wills == ["now", "later"])
  }

  @Test("When a client connects again, its old will is published, unless the will has a delay and the session resumes")
  func willOnReconnect() throws {
    var scene = Fixture()
    _ = try scene.open("a", will: "a at once")
    _ = try scene.open("a", scene.two)
    #expect(scene.wills == ["a at once"])
    _ = try scene.open("b", will: "b delayed", delay: 9)
    _ = try scene.open("b", scene.two)
    _ = try scene.open("c", will: "c delayed", delay: 9)
    _ = try scene.open("c", scene.two, clean: true)
    #expect(scene.wills == ["a at once", "c delayed"])
  }

  @Test(
    "When a node shuts down, its clients have time to reconnect before their wills are published, even without a session"
  )
  func shutdownGracePeriod() throws {
    var scene = Fixture()
    _ = try scene.open("comes", expiry: 0, will: "comes")
    _ = try scene.open("stays away", expiry: 0, will: "stays away")
    for client in ["comes", "stays away"] { _ = try scene.close(client, 1, expiry: 0, will: .delay(seconds: 10)) }
    #expect(scene.wills.isEmpty)
    scene.wait(seconds: 9)
    #expect(try scene.sweep() == 0)
    #expect(try scene.open("comes", scene.two, expiry: 0).kept == nil)
    scene.wait(seconds: 1)
    #expect(try scene.sweep() == 1)
    #expect(scene.wills == ["stays away"])
    #expect(scene.state.sessions.count == 1)
  }

  @Test(
    "After the loss of its owner a session can resume, is marked as not exact, and can no longer be saved by that owner"
  )
  func lostOwner() throws {
    var scene = Fixture()
    for number in 0..<20 {
      _ = try scene.open("c\(number)", number % 2 == 0 ? scene.one : scene.two, expiry: number % 3 == 0 ? 0 : 100)
    }
    #expect(scene.state.sessions.owners == [scene.one: 10, scene.two: 10])
    #expect(try scene.save("c2", 1, 1, "far") == .done)
    _ = try scene.change(.ownerLost(scene.one))
    #expect(scene.state.sessions.owners == [scene.two: 10])
    #expect(scene.state.sessions.count == 16)
    #expect(try scene.save("c2", 1, 2, "further") == .refused(.sessionLost))
    #expect(
      try scene.open("c2").kept == SavedSession(subscriptions: Bytes("s"), progress: Bytes("far"), isExact: false))
  }

  @Test("A snapshot contains sessions and wills, and the restored state behaves like the original")
  func snapshot() throws {
    var scene = Fixture()
    for number in 0..<40 {
      _ = try scene.open(
        "c\(number)", number % 2 == 0 ? scene.one : scene.two, expiry: UInt32(number * 10),
        will: number % 3 == 0 ? "w\(number)" : nil, delay: UInt32(number % 7))
      if number % 4 == 0 { _ = try scene.save("c\(number)", 1, 1, "p\(number)") }
      if number % 5 == 0 {
        _ = try scene.close(
          "c\(number)", 1, expiry: UInt32(number * 10), will: number % 2 == 0 ? .publish : .delay(seconds: 4))
      }
    }
    _ = try scene.change(.removeWill(1))
    var restored = scene
    restored.state = try ShardState(snapshot: scene.state.snapshot(), tables: .ofFeatures)
    #expect(restored.state.snapshot() == scene.state.snapshot())
    #expect(restored.state.sessions.owners == scene.state.sessions.owners)
    for each in [0, 1] {
      func continueLog(_ scene: inout Fixture) throws -> Bytes {
        scene.wait(seconds: 50 + each)
        _ = try scene.change(.ownerLost(scene.two))
        _ = try scene.sweep()
        _ = try scene.open("c7", scene.two)
        return scene.state.snapshot()
      }
      #expect(try continueLog(&scene) == continueLog(&restored))
    }
    #expect(scene.wills == restored.wills && !scene.wills.isEmpty)
  }

  @Test("Every session change survives encoding; truncated and unknown changes are refused")
  func coding() throws {
    let claim = SessionClaim(client: Bytes("ünder"), epoch: 7)
    let save = SessionSave(claim, number: 3, subscriptions: Bytes("s"), progress: nil)
    let owner = EdgeIdentity(1)
    let changes: [SessionChange] = [
      .open(SessionOpening(client: Bytes("c"), owner: owner, nonce: 5, isClean: true, expiry: .max, will: nil)),
      .open(
        SessionOpening(
          client: Bytes(), owner: owner, nonce: 5, isClean: false, expiry: 0,
          will: SessionWill(record: Bytes("r"), delay: 9))),
      .save(save), .save(SessionSave(claim, number: 3, subscriptions: nil, progress: Bytes("p"))),
      .close(SessionClosing(save, expiry: 8, will: .discard)), .close(SessionClosing(save, expiry: 8, will: .publish)),
      .close(SessionClosing(save, expiry: 8, will: .delay(seconds: 4))),
      .close(SessionClosing(save, expiry: 8, will: .publishNow)),
      .ownerLost(owner), .expire(claim), .removeWill(99),
    ]
    for change in changes {
      let bytes = try change.encoded()
      #expect(try SessionChange(decoding: bytes) == change)
      for cut in 0..<bytes.count {
        #expect(throws: CodingError.truncated) { try SessionChange(decoding: bytes.slice(0..<cut)) }
      }
    }
    // Version 1, one command for sessions, with a change of the unknown kind 9.
    #expect(throws: ShardStateError.unknownCommand(9)) { try decoded([1, 1, 0, 3, 2, 1, 0, 0, 0, 9, 0, 0]) }
  }
}

extension String {
  fileprivate var bytes: Bytes { Bytes(self) }
}
