import Core
import TestSupport
import TestSupport
import Testing

@testable import Placement

@Suite("The membership state of a cluster") struct MembershipStateTests {
  private let nodes = (1...3).map { NodeID(UInt64($0)) }

  private func refusal(of command: MembershipCommand, by state: inout MembershipState) -> MembershipError? {
    do throws(MembershipError) {
      try state.apply(command)
      return nil
    } catch { return error }
  }

  private func bytes(_ state: MembershipState) -> [UInt8] {
    state.encodedWithinLimits().array
  }

  private func state(_ bytes: [UInt8]) -> MembershipState? {
    try? MembershipState(decoding: Bytes(bytes))
  }

  @Test("A node can drain and resume, but a node that leaves cannot return")
  func drainResumeAndLeave() {
    var state = MembershipState()
    #expect(refusal(of: .drain(nodes[1]), by: &state) == nil)
    #expect(state.draining == [nodes[1]])
    #expect(refusal(of: .resume(nodes[1]), by: &state) == nil)
    #expect(state == MembershipState())
    #expect(refusal(of: .remove(nodes[1]), by: &state) == .isNotLeaving(nodes[1]))
    _ = refusal(of: .drain(nodes[1]), by: &state)
    #expect(refusal(of: .leave(nodes[1]), by: &state) == nil)
    #expect(state.draining.isEmpty && state.leaving == [nodes[1]])
    #expect(refusal(of: .resume(nodes[1]), by: &state) == .isLeaving(nodes[1]))
    #expect(refusal(of: .remove(nodes[1]), by: &state) == nil)
    #expect(state.leaving.isEmpty && state.removed == [nodes[1]])
    for command in [MembershipCommand.drain(nodes[1]), .resume(nodes[1]), .leave(nodes[1])] {
      #expect(refusal(of: command, by: &state) == .wasRemoved(nodes[1]))
    }
    #expect(refusal(of: .remove(nodes[1]), by: &state) == nil)
  }

  @Test("Brokers that leave or drain do not count for the replicas that a leave must keep")
  func costOfLeaving() {
    func leave(_ number: UInt64, keeping replicas: Int?) -> MembershipCommand {
      .leave(NodeID(number), successors: (1...5).filter { $0 != number }.map { NodeID($0) }, keepingReplicas: replicas)
    }
    var state = MembershipState()
    #expect(refusal(of: leave(1, keeping: 3), by: &state) == nil)
    #expect(refusal(of: .drain(NodeID(5)), by: &state) == nil)
    #expect(refusal(of: leave(2, keeping: 3), by: &state) == .costsReplicas(NodeID(2), brokers: 2, replicas: 3))
    #expect(state.leaving == [NodeID(1)])
    #expect(refusal(of: leave(2, keeping: nil), by: &state) == nil)
    // Repeating the command, to wait for it, costs nothing more.
    #expect(refusal(of: leave(2, keeping: 3), by: &state) == nil)
  }

  @Test("The numbers of draining, leaving and remembered removed nodes are limited")
  func bounds() {
    var state = MembershipState()
    for number in 0..<MembershipState.maximumDrainingOrLeaving {
      #expect(refusal(of: .leave(NodeID(UInt64(number))), by: &state) == nil)
    }
    #expect(refusal(of: .leave(NodeID(1 << 40)), by: &state) == .tooMany)
    for number in 0..<MembershipState.maximumDrainingOrLeaving {
      _ = refusal(of: .remove(NodeID(UInt64(number))), by: &state)
    }
    _ = refusal(of: .leave(NodeID(1 << 40)), by: &state)
    _ = refusal(of: .remove(NodeID(1 << 40)), by: &state)
    #expect(
      state.removed.count == MembershipState.maximumRemoved && state.removed.last == NodeID(1 << 40)
        && !state.removed.contains(NodeID(0)))
    #expect(bytes(state).count <= MembershipState.maximumLength)
  }

  @Test("A state decodes to what was encoded, and anything else is rejected")
  func coding() {
    var whole = MembershipState()
    for command in [MembershipCommand.drain(nodes[0]), .leave(nodes[1]), .leave(nodes[2]), .remove(nodes[2])] {
      _ = refusal(of: command, by: &whole)
    }
    let written = bytes(whole)
    #expect(state(written) == whole)
    for length in 0..<written.count { #expect(state(Array(written.prefix(length))) == nil) }
    #expect(state(written + [0]) == nil)
    #expect(state([9] + written.dropFirst()) == nil)
    var random = SeededGenerator(seed: 3)
    for _ in 0..<20_000 {
      var altered = written
      for _ in 0...random.below(3) { altered[random.below(altered.count)] = UInt8(truncatingIfNeeded: random.next()) }
      if let read = state(altered) { #expect(bytes(read).equalsWithoutAdditions(altered)) }
    }
  }
}

@Suite("Changing the membership state") struct MembershipStoreTests {
  /// The topic that stores the state, and changes to it between a read and a write.
  struct Topic {
    var value: (offset: Offset, bytes: Bytes)?

    mutating func write(_ bytes: Bytes, over head: Offset) -> MembershipStore.WriteResult {
      guard head == value?.offset ?? .zero else { return .conflict }
      value = (Offset(head.value + 3), bytes)
      return .accepted(Offset(head.value + 3))
    }
  }

  private func settle(
    _ session: inout MembershipStore, _ topic: inout Topic, at now: Instant, meanwhile: (inout Topic) -> Void = { _ in }
  ) -> [String] {
    var answers: [String] = []
    var next = session.tick(at: now)
    for _ in 0..<100 {
      guard let want = next else { break }
      let outcome: (want: MembershipStore.Request?, answers: [(tag: UInt64, answer: MembershipStore.CommandResult)])
      switch want {
      case .read:
        let value = topic.value
        outcome = session.handleRead(.success(value))
      case .write(let bytes, let head):
        meanwhile(&topic)
        let written = topic.write(bytes, over: head)
        outcome = session.handleWrite(written)
      }
      answers += outcome.answers.map { "\($0.tag) \($0.answer)" }
      next = outcome.want ?? session.tick(at: now)
    }
    return answers
  }

  @Test("Several commands at the same time are all applied and answered")
  func changes() {
    var session = MembershipStore()
    var topic = Topic()
    for (tag, command) in [
      MembershipCommand.drain(NodeID(1)), .drain(NodeID(1)), .leave(NodeID(2)), .remove(NodeID(3)),
    ].enumerated() {
      let isTaken = session.submit(command, tag: UInt64(tag), at: .zero)
      #expect(isTaken)
    }
    let answers = settle(&session, &topic, at: .zero)
    #expect(
      answers == ["0 done", "1 done", "2 done", "3 \(MembershipStore.CommandResult.refused(.isNotLeaving(NodeID(3))))"])
    #expect(session.state.draining == [NodeID(1)] && session.state.leaving == [NodeID(2)])
  }

  @Test("If two nodes change the state at the same time, both changes take effect")
  func contended() {
    var one = MembershipStore()
    var other = MembershipStore()
    var topic = Topic()
    _ = one.submit(.drain(NodeID(1)), tag: 1, at: .zero)
    var rounds = 0
    let answers = settle(&one, &topic, at: .zero) { topic in
      guard rounds < 3 else { return }
      rounds += 1
      _ = other.submit(.leave(NodeID(UInt64(10 + rounds))), tag: 2, at: .zero)
      _ = settle(&other, &topic, at: .zero)
    }
    #expect(answers == ["1 done"])
    #expect(one.state.draining == [NodeID(1)] && one.state.leaving.count == 3)
  }

  @Test("A command fails if conflicts or failed reads outlast its timeout")
  func failures() {
    var session = MembershipStore()
    var other = MembershipStore()
    var topic = Topic()
    _ = session.submit(.drain(NodeID(1)), tag: 1, at: .zero)
    var number: UInt64 = 100
    let late = Instant.zero + MembershipStore.commandTimeout
    let answers = settle(&session, &topic, at: late) { topic in
      number += 1
      _ = other.submit(.leave(NodeID(number)), tag: 2, at: .zero)
      _ = settle(&other, &topic, at: .zero)
    }
    #expect(answers.count == 1 && answers[0].hasPrefix("1 failed"))
    _ = session.submit(.drain(NodeID(1)), tag: 3, at: .zero)
    _ = session.tick(at: .zero)
    let early = session.handleRead(.failure(MembershipReadError("no leader")))
    #expect(early.answers.isEmpty)
    _ = session.submit(.drain(NodeID(2)), tag: 4, at: late)
    _ = session.tick(at: late)
    let failed = session.handleRead(.failure(MembershipReadError("no leader")))
    #expect(failed.want == nil && failed.answers.map(\.answer) == [.failed("no leader")])
    #expect(settle(&session, &topic, at: late) == ["4 done"])
  }

  @Test("A command is not judged by a read that began before it")
  func staleRead() {
    var session = MembershipStore()
    var other = MembershipStore()
    var topic = Topic()
    let later = Instant.zero + .seconds(1)
    _ = session.tick(at: .zero)
    _ = other.submit(.drain(NodeID(1)), tag: 1, at: .zero)
    _ = settle(&other, &topic, at: .zero)
    _ = session.submit(.resume(NodeID(1)), tag: 2, at: later)
    let stale = session.handleRead(.success(nil))
    #expect(stale.answers.isEmpty)
    #expect(settle(&session, &topic, at: later) == ["2 done"] && session.state.draining.isEmpty)
  }

  @Test("The last broker stays, also if the others were told to leave through another node")
  func lastBroker() {
    var session = MembershipStore()
    var other = MembershipStore()
    var topic = Topic()
    _ = session.submit(.leave(NodeID(1), successors: [NodeID(2)]), tag: 1, at: .zero)
    _ = other.submit(.leave(NodeID(2), successors: [NodeID(1)]), tag: 2, at: .zero)
    let answers = settle(&session, &topic, at: .zero) { _ = settle(&other, &$0, at: .zero) }
    #expect(answers == ["1 \(MembershipStore.CommandResult.refused(.isLastBroker(NodeID(1))))"])
    #expect(session.state.leaving == [NodeID(2)])
  }

  @Test("The state is read every two seconds, with one request at a time")
  func pace() {
    var session = MembershipStore()
    let first = session.tick(at: .zero)
    let whileAsking = session.tick(at: .zero + .seconds(9))
    _ = session.handleRead(.success(nil))
    let soon = session.tick(at: .zero + .milliseconds(1999))
    let later = session.tick(at: .zero + .seconds(2))
    #expect(first == .read && whileAsking == nil && soon == nil && later == .read)
    #expect(session.currentAsOf == .zero, "the second read has no result yet")
    _ = session.handleRead(.failure(MembershipReadError("no leader")))
    #expect(session.currentAsOf == .zero)
    let last = session.tick(at: .zero + .seconds(4))
    _ = session.handleRead(.success(nil))
    #expect(last == .read && session.currentAsOf == .zero + .seconds(4))
  }
}
