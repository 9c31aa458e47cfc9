import Core
import MQTT
import Testing

@testable import Simulator

@Suite("Topics while nodes fail", .optimised)
struct TopicScenarios {
  @Test("A topic is closed while its leader and an edge are killed. Subscribers get all of it once, and then the end")
  func closing() {
    scenario { cluster in
      let readers = [cluster.edges, cluster.edges.reversed()].map {
        ScriptedEventSource("topic=h/run&since=earliest", at: $0, cluster)
      }
      for number in 0..<400 {
        let headers = ["Idempotency-Key: \(number)", "Tidings-Close: \(number == 399)"]
        try cluster.require(200, "POST", "/v1/topics/h/run", headers: headers, body: "\(number)")
        if number == 100 { cluster.restart(cluster.edges[1]) }
        if number == 200 || number == 398 { cluster.restart(try cluster.requireLeader(ofTopic: "h/run")) }
      }
      try cluster.wait(until: "the readers know of the end", within: .seconds(30)) { readers.allSatisfy(\.hasEnded) }
      for reader in readers {
        #expect(reader.events.map { "\($0) \($1)" } == (0..<400).map { "message \($0)" } + ["tidings.closed h/run"])
      }
      let late = try cluster.ask(cluster.edges[1], "POST", "/v1/topics/h/run", body: "too late")
      #expect(late.status == 409 && late.text.contains(#""outcome":"refused""#))
    }
  }

  @Test("If a producer's node and the leader are killed together, its lease ends, unless it continues on another node")
  func leases() {
    scenario(with: { $0.shards = 1 }) { cluster in
      func upload(to topic: String, at node: SimulatedMachine) -> ScriptedConnection {
        let upload = ScriptedConnection(to: node, cluster)
        upload.send(
          HTTPExchange.request(
            "POST", "/v1/topics/\(topic)", ["Transfer-Encoding: chunked", "Tidings-Split: chunks", "Tidings-Lease: 5s"])
        )
        return upload
      }
      let lost = cluster.edges[0]
      let other = cluster.edges[1]
      let topics = ["h/gone", "h/moved"]
      let readers = topics.map { ScriptedEventSource("topic=\($0)&since=earliest", at: [other], cluster) }
      for topic in topics { upload(to: topic, at: lost).send(Bytes("1\r\na\r\n")) }
      try cluster.wait(until: "the first pieces arrive") { readers.allSatisfy { $0.events.count == 1 } }
      cluster.kill(try cluster.requireLeader())
      cluster.kill(lost)
      let moved = upload(to: "h/moved", at: other)
      try cluster.wait(until: "a lease ends", within: .seconds(15)) { readers[0].hasEnded }
      try moved.call(Bytes("1\r\nb\r\n0\r\n\r\n"), until: "HTTP/1.1 200")
      try cluster.wait(until: "the other topic ends") { readers[1].hasEnded }
      let received = readers.map { $0.events.map { $0.type == "message" ? $0.data : $0.type } }
      #expect(received == [["a", "failed", "tidings.closed"], ["a", "b", "tidings.closed"]])
    }
  }

  @Test(
    "Without a majority, the outcome of a publish is 'unknown' or 'refused', and a refused message is never stored",
    arguments: [true, false])
  func outcomes(leaderSurvives: Bool) {
    scenario { cluster in
      try cluster.require(200, "POST", "/v1/topics/h/0", body: "before")
      let leader = try cluster.requireLeader(ofTopic: "h/0")
      let survivor = cluster.brokers.first { ($0 === leader) == leaderSurvives }
      for broker in cluster.brokers where broker !== survivor { cluster.kill(broker) }
      let refused = try (0..<12).map { "message \($0)" }.filter { text in
        let response = try ScriptedConnection(to: cluster.edges[0], cluster).call(
          HTTPExchange.request("POST", "/v1/topics/h/0", body: text), until: "}")
        let outcome = ["unknown", "refused"].first {
          response.contains("Tidings-Outcome: \($0)") && response.contains("\"outcome\":\"\($0)\"")
        }
        #expect(response.hasPrefix("HTTP/1.1 503") && outcome != nil, "\(response)")
        return outcome == "refused"
      }
      for broker in cluster.brokers { cluster.start(broker) }
      try cluster.publish(["after"])
      let stored = try cluster.stored("h/0")
      #expect(stored.count { $0 == "before" } == 1 && !refused.isEmpty && Set(refused).isDisjoint(with: stored))
    }
  }

  @Test("A new leader knows the owners of current values from batches, WebSockets, MQTT and wills")
  func valueQuota() {
    scenario(with: {
      $0.shards = 1
      $0.hasAccessRules = true
      $0.brokerOptions = "--memory 10MiB"
    }) { cluster in
      let value = String(repeating: "x", count: 2000)
      let edge = cluster.edges[0]
      func headers(_ user: String) -> [String] { ["Authorization: Bearer \(SimulatedUsers.token(of: user))"] }
      func fields(_ topic: String) -> String { #""topic":"\#(topic)","data":"\#(value)","retain":true"# }
      func connect(_ user: String, _ number: UInt16, will: MQTTWill? = nil) throws -> ScriptedMQTTClient {
        try ScriptedMQTTClient("\(number)", at: edge, cluster) {
          $0.userName = Bytes(user)
          $0.password = Bytes(SimulatedUsers.token(of: user))
          $0.will = will
        }
      }
      try cluster.require(200, "GET", "/readyz/cluster")
      let socket = ScriptedConnection(to: edge, cluster)
      try socket.call(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1", as: "socket"), until: "welcome")
      for (number, qos) in [(UInt16(1), MQTTQoS.atLeastOnce), (2, .exactlyOnce)] {
        try cluster.require(
          200, "POST", "/v1/publish", headers: headers("batch"), body: "[{\(fields("u/batch/\(number)"))}]")
        socket.send(WebSocketInput.frame(#"{"op":"publish",\#(fields("u/socket/\(number)"))}"#))
        try connect("device", number).publish(
          value, to: "u/device/\(number)", MQTTPublishHead(qos: qos, isRetained: true, packetIdentifier: number))
        var will = MQTTWill(topic: Bytes("u/mortal/\(number)"), payload: Bytes(value))
        will.qos = qos
        will.isRetained = true
        try connect("mortal", number, will: will).close()
      }
      try cluster.retry(until: "all are stored") { try cluster.stored("u/#").count == 8 }
      cluster.kill(try cluster.requireLeader())
      // A request that the edge still sends to the dead leader has an unknown outcome.
      _ = try cluster.requireLeader()
      let users = ["batch", "socket", "device", "mortal", "modest"]
      // An owner has room for this only if it has nothing else.
      let large = String(repeating: "x", count: 260_000)
      let statuses = try users.map {
        try cluster.ask(edge, "PUT", "/v1/topics/u/more", headers: headers($0), body: large).status
      }
      #expect(statuses == [507, 507, 507, 507, 200])
    }
  }

  @Test(
    "The subscribers of an edge stop counting soon after it hangs or is killed, and no count is too low at a new leader"
  )
  func countsOfFailingEdge() {
    scenario { cluster in
      let near = cluster.edges[0]
      let far = cluster.edges[1]
      func call(_ command: String, at node: SimulatedMachine, expecting reply: String) throws {
        try ScriptedConnection(to: node, speaking: .redis, cluster).call(Bytes(command + "\r\n"), until: reply + "\r\n")
      }
      func waitForCount(_ count: Int, within seconds: Int) throws {
        try cluster.retry(until: "the count is \(count)", within: .seconds(seconds)) {
          try cluster.ask(near, "GET", "/v1/subscribers?topic=h/room").text.contains("\"count\":\(count)")
        }
      }
      for (command, edge) in [("SUBSCRIBE h/room", near), ("PSUBSCRIBE h/r*", near), ("SUBSCRIBE h/room", far)] {
        try call(command, at: edge, expecting: ":1")
      }
      cluster.kill(try cluster.requireLeader(ofTopic: "h/room"))
      // While the shard has no leader, the reply can be an error.
      let asker = ScriptedConnection(to: near, speaking: .redis, cluster)
      var reply = ""
      try cluster.retry(until: "there is a count") {
        reply = try asker.call(Bytes("PUBSUB NUMSUB h/room\r\nPING\r\n"), until: "+PONG\r\n")
        return !reply.hasPrefix("-")
      }
      #expect(reply.contains("\r\n:2\r\n"))
      try call("PUBLISH h/room x", at: near, expecting: ":3")
      // Both limits are below the 10 s after which missing heartbeats alone would remove the edge.
      cluster.pause(far, for: .seconds(8))
      try waitForCount(2, within: 8)
      try waitForCount(3, within: 20)
      cluster.kill(far)
      try waitForCount(2, within: 4)
    }
  }

  @Test("A long pipeline of Redis publishes keeps its order across channels and its counts while a leader is killed")
  func redisPipeline() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let channels = (0..<8).map { "h/room.\($0)" }
      let subscribers = try [("SUBSCRIBE " + channels.joined(separator: " "), 8), ("PSUBSCRIBE h/room.*", 1)].map {
        command, count in
        let subscriber = ScriptedConnection(to: cluster.edges[1], speaking: .redis, cluster)
        try subscriber.call(Bytes(command + "\r\n"), until: ":\(count)\r\n")
        return subscriber
      }
      let publisher = ScriptedConnection(to: cluster.edges[0], speaking: .redis, cluster)
      let payloads = (0..<6000).map { "#\($0)" }
      publisher.send(Bytes(payloads.enumerated().map { "PUBLISH \(channels[$0 % 8]) \($1)\r\n" }.joined()))
      try cluster.wait(until: "the first replies arrive") { !publisher.text.isEmpty }
      let replies = String(repeating: ":2\r\n", count: payloads.count)
      #expect(publisher.text != replies)
      cluster.kill(try cluster.requireLeader(ofTopic: channels[0]))
      try cluster.wait(until: "the last message arrives") { subscribers.allSatisfy { $0.text.hasSuffix("#5999\r\n") } }
      try cluster.wait(until: "each publish has counted two subscribers") { publisher.text == replies }
      for subscriber in subscribers {
        #expect(subscriber.text.split(separator: "\r\n").filter { $0.hasPrefix("#") }.map(String.init) == payloads)
      }
    }
  }
}
