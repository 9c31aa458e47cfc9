import Core
import Testing
import WebSocket

@testable import Simulator

@Suite("Presence while nodes fail", .optimised)
struct PresenceScenarios {
  @Test("The members of a killed edge leave after ten seconds, and those that are connected elsewhere never do")
  func membersOfKilledEdge() {
    scenario { cluster in
      let lost = cluster.edges[0]
      let other = cluster.edges[1]
      for (name, edge) in [("lost", lost), ("back", lost), ("stays", other), ("both", lost), ("both", other)] {
        try cluster.enter(name, at: edge)
      }
      let watcher = try cluster.watch(at: other, until: ["back", "both", "lost", "stays"])
      cluster.kill(lost)
      try cluster.wait(.seconds(1))
      try cluster.enter("back", at: other)
      try cluster.retry(until: "a member leaves", within: .seconds(10)) { try !watcher.presence().left.isEmpty }
      for node in cluster.running { #expect(try cluster.completeList(at: node) == ["back", "both", "stays"]) }
      try cluster.wait(.seconds(10))
      #expect(try watcher.presence().left == ["lost"])
    }
  }

  @Test("The members of an edge that hangs leave, and return when it continues")
  func membersOfHangingEdge() {
    scenario { cluster in
      try cluster.enter("ann", at: cluster.edges[0])
      let watcher = try cluster.watch(at: cluster.edges[1], until: ["ann"])
      cluster.pause(cluster.edges[0], for: .seconds(12))
      try cluster.wait(.seconds(12))
      #expect(try watcher.presence().members == [])
      try cluster.retry(until: "the member returns", within: .seconds(15)) { try watcher.presence().members == ["ann"] }
    }
  }

  @Test(
    "A standalone node that was paused does not report its own members as left", arguments: casesToRun([6, 12, 100]))
  func membersOfPausedNode(seconds: Int) {
    scenario(with: { $0.makeStandalone() }) { cluster in
      let node = cluster.machines[0]
      try cluster.enter("ann", at: node)
      let watcher = try cluster.watch(at: node, until: ["ann"])
      cluster.pause(node, for: .seconds(seconds))
      try cluster.wait(.seconds(seconds + 12))
      #expect(try watcher.presence().left == [])
    }
  }

  @Test("Nobody sees a member leave whose node restarts, or whose stream is renewed", arguments: [true, false])
  func membersOfRestartedNode(isStandalone: Bool) {
    scenario(with: { if isStandalone { $0.makeStandalone() } }) { cluster in
      let node = isStandalone ? cluster.machines[0] : cluster.edges[0]
      try cluster.enter("ann", at: node)
      _ = ScriptedEventSource("topic=h/nothing&enter=r/0&member=bob", at: [node], cluster)
      try cluster.retry(until: "both are present") { try cluster.completeList(at: node) == ["ann", "bob"] }
      let watcher = try cluster.watch(at: node, until: ["ann", "bob"])
      cluster.kill(node)
      cluster.start(node)
      try cluster.wait(.seconds(6))
      try cluster.enter("ann", at: node)
      try cluster.wait(.seconds(65))
      let presence = try watcher.presence()
      #expect(presence.members == ["ann", "bob"] && presence.left == [])
    }
  }

  @Test("A new leader calls its list partial until all edges have reported, and then reports only true changes")
  func presenceAtNewLeader() {
    scenario { cluster in
      let names = (0..<40).map { "member-\($0)" }
      let members = try names.enumerated().map { try cluster.enter($1, at: cluster.edges[$0 % 2]) }
      let watchers = try cluster.edges.map { try cluster.watch(at: $0, until: Set(names)) }
      cluster.pause(cluster.edges[1], for: .seconds(6))
      cluster.kill(try cluster.requireLeader(ofTopic: "r/0"))
      #expect(try cluster.ask(cluster.edges[0], "GET", "/v1/presence?topic=r/0").text.contains("\"partial\":true"))
      members[0].send(WebSocketInput.frame(#"{"op":"presence","topic":"r/0","leave":true}"#))
      for node in cluster.running { #expect(try cluster.completeList(at: node) == Set(names[1...])) }
      try cluster.wait(.seconds(2))
      for presence in try watchers.map({ try $0.presence() }) {
        #expect(
          presence.members == Set(names[1...]) && presence.left == [names[0]]
            && Set(presence.joined).count == presence.joined.count)
      }
    }
  }

  @Test("Nobody sees a member leave while shards split, and a later change arrives")
  func presenceAcrossSplits() {
    scenario(with: { $0.shards = 1 }) { cluster in
      let rooms = (0..<8).map { "r/\($0)" }
      try cluster.enter("ann", rooms, at: cluster.edges[0])
      let watchers = try rooms.map { try cluster.watch($0, at: cluster.edges[1], until: ["ann"]) }
      try cluster.splitIntoEight()
      try cluster.enter("bob", rooms, at: cluster.edges[0])
      try cluster.wait(.seconds(12))
      for presence in try watchers.map({ try $0.presence() }) {
        #expect(presence.members == ["ann", "bob"] && presence.left == [])
        #expect(Set(presence.joined).count == presence.joined.count)
      }
    }
  }

  @Test("A member that stays connected never leaves while one broker after the other is killed")
  func presenceThroughRestarts() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let rooms = (0..<8).map { "r/\($0)" }
      try cluster.enter("ann", rooms, at: cluster.edges[0])
      let watchers = try rooms.map { try cluster.watch($0, at: cluster.edges[1], until: ["ann"]) }
      for broker in cluster.brokers {
        cluster.kill(broker)
        try cluster.wait(.seconds(1))
        cluster.start(broker)
        try cluster.require(200, "GET", "/readyz/cluster")
      }
      for room in rooms { #expect(try cluster.completeList(of: room, at: cluster.edges[1]) == ["ann"]) }
      for presence in try watchers.map({ try $0.presence() }) {
        #expect(presence.members == ["ann"] && presence.left == [])
      }
    }
  }

  @Test("The stored joins and leaves of each member alternate and end with the truth, through reloads and killed nodes")
  func eventsOfFewMembers() { checkPresenceEvents(count: 30) }

  @Test("The stored joins and leaves are also right for 1,000 members")
  func eventsOfManyMembers() { checkPresenceEvents(count: 1000) }

  private func checkPresenceEvents(count: Int) {
    scenario(with: { $0.shards = 4 }) { cluster in
      try cluster.setPresenceEvents("r/+")
      let (lost, other) = (cluster.edges[0], cluster.edges[1])
      let backend = ScriptedEventSource("topic=$tidings/presence/%23&since=earliest", at: [lost, other], cluster)
      backend.widenWindow()
      let all = Array(0..<count)
      func enter(_ members: [Int], at edge: SimulatedMachine) throws -> [ScriptedConnection] {
        try cluster.enterTogether(members.map { ("m\($0)", "r/\($0 % 8)") }, at: edge)
      }
      // Members 0, 3, … stay. Members 1, 4, … return after each failure. Members 2, 5, … leave with their edge.
      let (staying, returning, leaving) = (
        all.filter { $0 % 3 == 0 }, all.filter { $0 % 3 == 1 }, all.filter { $0 % 3 == 2 }
      )
      for page in try enter(staying, at: lost) { page.close() }
      _ = try enter(staying, at: other)
      _ = try enter(returning + leaving, at: lost)
      try cluster.retry(until: "all have joined") { backend.events.count { $0.type == "joined" } == count }
      try cluster.wait(.seconds(11))

      // The new leader must wait for the members as long as the old one would have.
      cluster.kill(try cluster.requireLeader(ofTopic: "r/1"))
      cluster.kill(lost)
      try cluster.wait(.seconds(8))
      _ = try enter(returning, at: other)
      try cluster.retry(until: "members leave") { backend.events.count { $0.type == "left" } >= leaving.count }
      let late = Array(leaving.prefix(5))
      _ = try enter(late, at: other)
      try cluster.wait(.seconds(12))

      let history = try backend.presenceEvents()
      let wrong = all.filter { member in
        let expected = ["joined"] + (member % 3 == 2 ? ["left"] : []) + (late.contains(member) ? ["joined"] : [])
        return history["m\(member)"] != expected
      }
      #expect(wrong.prefix(5).map { "m\($0): \(history["m\($0)"] ?? [])" } == [])
    }
  }

  @Test("Members that are present join when the setting names their topic, and leave when it no longer does")
  func changedPresenceEvents() {
    scenario(with: { $0.shards = 1 }) { cluster in
      let backend = ScriptedEventSource("topic=$tidings/presence/%23&since=earliest", at: cluster.edges, cluster)
      try cluster.enter("ann", ["r/0"], at: cluster.edges[0])
      try cluster.enter("bob", ["other"], at: cluster.edges[0])
      try cluster.setPresenceEvents("r/+")
      try cluster.retry(until: "ann has joined") { try backend.presenceEvents()["ann"] != nil }
      try cluster.splitIntoEight()
      try cluster.wait(.seconds(12))
      #expect(try backend.presenceEvents() == ["ann": ["joined"]])
      try cluster.setPresenceEvents("none")
      try cluster.retry(until: "ann has left") { try backend.presenceEvents() == ["ann": ["joined", "left"]] }
    }
  }
}

private func ids(_ name: String, in object: String) throws -> [String] {
  try SimulatedCluster.list(name, in: object).compactMap { $0["id"] }
}

extension ScriptedEventSource {
  /// The types of the stored events of each member, in order.
  fileprivate func presenceEvents() throws -> [String: [String]] {
    var history: [String: [String]] = [:]
    for event in events where event.type == "joined" || event.type == "left" {
      history[try ReceivedJSON.members(of: Bytes(event.data))["id"] ?? "", default: []].append(event.type)
    }
    return history
  }

  /// What the events have said so far.
  fileprivate func presence() throws -> (members: Set<String>, joined: [String], left: [String]) {
    try events.filter { $0.type == "tidings.presence" }.reduce(([], [], [])) { before, event in
      if event.data.contains("\"members\"") {
        let listed = Set(try ids("members", in: event.data))
        if event.data.contains("\"partial\":true") { return (before.members.union(listed), before.joined, before.left) }
        return (listed, before.joined, before.left + before.members.subtracting(listed).sorted())
      }
      let joined = try ids("joined", in: event.data)
      let left = try ids("left", in: event.data)
      return (before.members.union(joined).subtracting(left), before.joined + joined, before.left + left)
    }
  }
}

extension SimulatedCluster {
  @discardableResult fileprivate func enter(_ name: String, _ rooms: [String] = ["r/0"], at node: SimulatedMachine)
    throws -> ScriptedConnection
  {
    let member = ScriptedConnection(to: node, self)
    try member.call(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), until: "welcome")
    for room in rooms {
      try member.call(
        WebSocketInput.frame(#"{"op":"presence","topic":"\#(room)","member":{"id":"\#(name)"}}"#), until: "entered")
    }
    sendPongs(through: member)
    return member
  }

  fileprivate func enterTogether(_ members: [(name: String, room: String)], at node: SimulatedMachine) throws
    -> [ScriptedConnection]
  {
    let pages = members.map { _ in ScriptedConnection(to: node, self) }
    for page in pages { page.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1")) }
    try retry(until: "all pages are connected") { pages.allSatisfy { !$0.text.isEmpty } }
    for (page, member) in zip(pages, members) {
      page.send(WebSocketInput.frame(#"{"op":"presence","topic":"\#(member.room)","member":{"id":"\#(member.name)"}}"#))
      sendPongs(through: page)
    }
    try retry(until: "all pages have entered") { pages.allSatisfy { $0.text.contains("entered") } }
    return pages
  }

  fileprivate func setPresenceEvents(_ filters: String) throws {
    try require(200, "POST", "/v1/settings", body: #"{"presence-events":"\#(filters)"}"#)
  }

  /// A pong needs no ping, so the client need not decode frames.
  private func sendPongs(through member: ScriptedConnection) {
    guard member.isOpen else { return }
    member.send(WebSocketInput.frame(Bytes(), .pong))
    after(.seconds(5)) { self.sendPongs(through: member) }
  }

  fileprivate func watch(_ room: String = "r/0", at node: SimulatedMachine, until members: Set<String>) throws
    -> ScriptedEventSource
  {
    let watcher = ScriptedEventSource("topic=h/nothing&presence=\(room)", at: [node], self)
    #expect(try completeList(of: room, at: node) == members)
    try retry(until: "the watcher knows \(members)") { try watcher.presence().members == members }
    return watcher
  }

  fileprivate func completeList(of room: String = "r/0", at node: SimulatedMachine) throws -> Set<String> {
    var response = (status: 0, text: "")
    try retry(until: "\(node.name) has a complete list", within: .seconds(20)) {
      response = try ask(node, "GET", "/v1/presence?topic=\(room)")
      return response.status == 200 && !response.text.contains("\"partial\":true")
    }
    return Set(try ids("members", in: response.text))
  }
}
