import Core
import Shard
import ShardAPI
import Testing

@testable import MQTTSessions
@testable import Replica

/// What the leader of a shard does for the shard's sessions.
@Suite struct SessionTests {
  private let one = EdgeIdentity(1)
  private let two = EdgeIdentity(2)

  private func send(_ harness: Harness, _ operation: SessionOperation, edge: UInt32 = 1) {
    harness.receive(ShardRequest(edge: EdgeLoopID(edge), ticket: harness.ticket(), .session(operation)))
  }

  private func opening(
    _ client: String, _ owner: EdgeIdentity, nonce: UInt64, expiry: UInt32 = 100, will: String? = nil
  ) -> SessionOperation {
    let will = will.map { SessionWill(record: Bytes($0), delay: 0) }
    return .change(
      .open(
        SessionOpening(client: Bytes(client), owner: owner, nonce: nonce, isClean: false, expiry: expiry, will: will)))
  }

  private func claim(_ client: String, _ epoch: UInt64) -> SessionClaim {
    SessionClaim(client: Bytes(client), epoch: epoch)
  }

  private func wait(_ harness: Harness, seconds: Int) {
    for _ in 0..<seconds * 10 {
      harness.tick()
      harness.settle()
    }
  }

  @Test("A session is opened when the change is durable, and the previous owner is informed")
  func takeover() throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9), edge: 1)
    harness.endTurn()
    #expect(harness.removeSessionReplies().isEmpty)
    harness.settle()
    #expect(
      try harness.removeSessionReplies().map { try $0.result.get() } == [
        .opened(SessionOpened(epoch: 1, identity: 9, kept: nil))
      ])
    harness.replies.removeAll()
    send(harness, opening("c", two, nonce: 10), edge: 2)
    harness.settle()
    // The owner is asked to return the session, and has some time to do so.
    #expect(harness.removeSessionReplies().isEmpty)
    wait(harness, seconds: 1)
    #expect(try harness.removeSessionReplies().map { try $0.result.get() }.count == 1)
    let notices = harness.replies.compactMap { addressed in
      if let notice = SessionNotice(addressed.reply) { (addressed.edge, notice) } else { nil }
    }
    #expect(
      notices.allSatisfy { $0.0 == EdgeLoopID(1) && $0.1 == .takenOver(Harness.shard, claim("c", 1)) }
        && !notices.isEmpty)
    try harness.reopen()
    harness.settle()
    send(harness, .claim([claim("c", 1)]))
    send(harness, .claim([claim("c", 2), claim("d", 1)]), edge: 2)
    harness.settle()
    #expect(
      try harness.removeSessionReplies().map { try $0.result.get() } == [
        .lost([claim("c", 1)]), .lost([claim("d", 1)]),
      ])
  }

  @Test("A session that its owner returns on request resumes with its latest progress")
  func handover() throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9), edge: 1)
    harness.settle()
    send(harness, opening("c", two, nonce: 10), edge: 2)
    send(harness, opening("c", two, nonce: 11), edge: 2)
    harness.settle()
    _ = harness.removeSessionReplies()
    let save = SessionSave(claim("c", 1), number: 1, subscriptions: Bytes("s"), progress: Bytes("far"))
    send(harness, .change(.close(SessionClosing(save, expiry: 100, will: .discard))), edge: 1)
    harness.settle()
    harness.settle()
    let kept = SavedSession(subscriptions: Bytes("s"), progress: Bytes("far"), isExact: true)
    let answers = try harness.removeSessionReplies().map { try $0.result.get() }
    #expect(answers.count == 3)
    #expect(answers[1] == .opened(SessionOpened(epoch: 2, identity: 9, kept: kept)))
  }

  @Test(
    "A client's earlier will is published before its new connection is accepted, if that takes less than a second",
    arguments: [true, false])
  func willFirst(isPublished: Bool) throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9, will: "offline"))
    harness.settle()
    send(
      harness,
      .change(
        .close(
          SessionClosing(
            SessionSave(claim("c", 1), number: 1, subscriptions: nil, progress: nil), expiry: 0, will: .publish))))
    harness.settle()
    // These belong to other connections. The second one is not delayed.
    send(harness, opening("c", one, nonce: 10))
    send(harness, opening("d", one, nonce: 11))
    harness.settle()
    #expect(harness.notices == [.willDue(Harness.shard, number: 1, record: Bytes("offline"))])
    func opened() throws -> [UInt64] {
      try harness.removeSessionReplies().compactMap {
        if case .opened(let opened) = try $0.result.get() { opened.identity } else { nil }
      }
    }
    #expect(try opened() == [9, 11])
    if isPublished {
      send(harness, .change(.removeWill(1)))
      harness.settle()
    } else {
      wait(harness, seconds: 1)
    }
    #expect(try opened() == [10])
  }

  @Test("All sessions that are opened in one turn get a reply, even if they need several entries")
  func many() throws {
    let harness = try Harness()
    for number in 0..<2500 { send(harness, opening("c\(number)", one, nonce: UInt64(number))) }
    harness.settle()
    let answers = harness.removeSessionReplies()
    #expect(answers.count == 2500)
    #expect(answers.allSatisfy { if case .success(.opened) = $0.result { true } else { false } })
  }

  @Test("An owner without heartbeats loses its sessions, and its wills are sent until they are published")
  func silence() throws {
    let harness = try Harness()
    send(harness, opening("a", one, nonce: 1, will: "a is gone"))
    send(harness, opening("b", two, nonce: 2, will: "b is gone"), edge: 2)
    harness.edges.silent = [1]
    harness.settle()
    wait(harness, seconds: 8)
    #expect(harness.notices == [.willDue(Harness.shard, number: 1, record: Bytes("a is gone"))])
    #expect(harness.replica.state.sessions.owners == [two: 1])
    harness.notices.removeAll()
    wait(harness, seconds: 5)
    #expect(harness.notices == [.willDue(Harness.shard, number: 1, record: Bytes("a is gone"))])
    harness.notices.removeAll()
    send(harness, .change(.removeWill(1)))
    wait(harness, seconds: 12)
    #expect(harness.notices.isEmpty)
    send(harness, .change(.save(SessionSave(claim("a", 1), number: 1, subscriptions: nil, progress: nil))))
    harness.settle()
    #expect(harness.removeSessionReplies().last?.result == .failure(.sessionLost))
  }

  @Test("An owner that returns while its loss is being stored learns that its sessions are lost")
  func lateReturn() throws {
    let harness = try Harness()
    send(harness, opening("a", one, nonce: 1))
    harness.replica.removeEdge(EdgeLoopID(1))
    wait(harness, seconds: 4)
    for _ in 0..<12 { harness.tick() }
    #expect(harness.replica.state.sessions.owners == [one: 1])
    send(harness, .claim([claim("a", 1)]))
    harness.settle()
    #expect(harness.replica.state.sessions.owners == [:])
    #expect(harness.removeSessionReplies().last?.result == .success(.lost([claim("a", 1)])))
  }

  @Test("The wills of a lost edge wait for the setting edge-timeout", arguments: [5, 20])
  func edgeTimeout(seconds: Int) throws {
    let harness = try Harness { $0.cluster.edgeTimeout = .seconds(seconds) }
    send(harness, opening("c", one, nonce: 9, will: "offline"))
    harness.settle()
    harness.replica.removeEdge(EdgeLoopID(1))
    wait(harness, seconds: seconds - 1)
    #expect(harness.notices.isEmpty)
    wait(harness, seconds: 2)
    #expect(!harness.notices.isEmpty)
  }

  @Test("A connection that its edge never accepted has no will", arguments: [1, 2] as [UInt32])
  func neverAccepted(nextEdge: UInt32) throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9, will: "offline"))
    send(harness, opening("c", EdgeIdentity(UInt64(nextEdge)), nonce: 10), edge: nextEdge)
    harness.settle()
    send(harness, .unused(claim("c", 1)))
    wait(harness, seconds: 1)
    #expect(harness.notices == [])
    #expect(harness.replica.state.sessions[Bytes("c")]?.epoch == 2)
  }

  @Test("The will of a client whose edge has died precedes its next connection, and its session is not exact")
  func willOfDeadEdge() throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9, will: "offline"))
    harness.settle()
    harness.replies = []
    harness.replica.removeEdge(EdgeLoopID(1))
    send(harness, opening("c", two, nonce: 10), edge: 2)
    wait(harness, seconds: 1)
    #expect(harness.notices.count == 1)
    #expect(harness.removeSessionReplies().isEmpty)
    send(harness, .unused(claim("c", 2)), edge: 2)
    harness.settle()
    #expect(harness.replica.state.sessions[Bytes("c")]?.owner == nil)
    #expect(harness.replica.state.sessions[Bytes("c")]?.isExact == false)
  }

  @Test("A clean disconnect that arrives after the loss of its edge cancels a delayed will")
  func cancelsDelayedWill() throws {
    let harness = try Harness()
    let will = SessionWill(record: Bytes("offline"), delay: 5)
    let opening = SessionOpening(client: Bytes("c"), owner: one, nonce: 9, isClean: false, expiry: 100, will: will)
    send(harness, .change(.open(opening)))
    harness.replica.removeEdge(EdgeLoopID(1))
    wait(harness, seconds: 6)
    #expect(harness.replica.state.sessions.owners.isEmpty)
    let save = SessionSave(claim("c", 1), number: 1, subscriptions: nil, progress: nil)
    send(harness, .change(.close(SessionClosing(save, expiry: 100, will: .discard))))
    wait(harness, seconds: 6)
    #expect(harness.notices == [])
  }

  @Test("A client that has disconnected cleanly can connect elsewhere before its slow edge has said so")
  func lateClosing() throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9, will: "offline"))
    harness.settle()
    send(harness, opening("c", two, nonce: 10), edge: 2)
    wait(harness, seconds: 3)
    let save = SessionSave(claim("c", 1), number: 1, subscriptions: nil, progress: nil)
    send(harness, .change(.close(SessionClosing(save, expiry: 100, will: .discard))))
    wait(harness, seconds: 1)
    #expect(harness.notices == [])
    #expect(harness.replica.state.sessions.owners == [two: 1])
  }

  @Test(
    "The time in which the leader is paused or cannot be reached is not the silence of an owner",
    arguments: [true, false])
  func deafLeader(isPaused: Bool) throws {
    let harness = try Harness()
    send(harness, opening("c", one, nonce: 9))
    harness.settle()
    harness.replica.removeEdge(EdgeLoopID(1))
    if isPaused {
      harness.tick(after: 12_000)
    } else {
      harness.replica.isReachable = false
      wait(harness, seconds: 12)
      harness.replica.isReachable = true
    }
    wait(harness, seconds: 4)
    #expect(harness.replica.state.sessions.owners == [one: 1])
    wait(harness, seconds: 2)
    #expect(harness.replica.state.sessions.owners.isEmpty)
  }

  @Test("A new leader gives owners that it has not heard from the full timeout")
  func newLeader() throws {
    let harness = try Harness()
    send(harness, opening("a", one, nonce: 1))
    harness.settle()
    try harness.reopen()
    harness.settle()
    wait(harness, seconds: 4)
    #expect(harness.replica.state.sessions.owners == [one: 1])
    send(harness, .claim([]))
    harness.replica.removeEdge(EdgeLoopID(1))
    wait(harness, seconds: 4)
    #expect(harness.replica.state.sessions.owners == [one: 1])
    wait(harness, seconds: 2)
    #expect(harness.replica.state.sessions.owners == [:])
  }

  @Test("Expired sessions are removed automatically, thousands of them with few entries")
  func sweeping() throws {
    let harness = try Harness()
    for number in 0..<3000 {
      send(harness, opening("c\(number)", one, nonce: UInt64(number), expiry: 2))
    }
    harness.settle()
    for (number, reply) in harness.removeSessionReplies().enumerated() {
      guard case .success(.opened(let opened)) = reply.result else { continue }
      let save = SessionSave(claim("c\(number)", opened.epoch), number: 1, subscriptions: nil, progress: nil)
      send(harness, .change(.close(SessionClosing(save, expiry: 2, will: .discard))))
    }
    harness.settle()
    #expect(harness.replica.state.sessions.count == 3000)
    let before = harness.replica.committed.value
    wait(harness, seconds: 6)
    #expect(harness.replica.state.sessions.count == 0)
    #expect(harness.replica.committed.value - before < 20)
  }
}
