import Core
import MQTT
import Testing

@testable import Simulator

/// The users of the tutorials and guides, each over its own protocol, with no limits set.
///
/// The default retention of a day and 16 GiB is scaled down to 12 s and 1 MiB. In those 12 s, each user writes the same
/// part of the size as it does in a real day.
@Suite("Honest users outlast the retention", .optimised)
struct HonestUserScenarios {
  private static let daySeconds = 12
  private static let size = 1 << 20
  /// What a record has besides its payload.
  private static let overhead = 110

  /// The payload of a user that writes this much in a real second, and here once in each step of `seconds`.
  private static func payload(bytesPerSecond: Int, every seconds: Double = 1) -> String {
    let partOfSize = Double(bytesPerSecond * 86_400) / Double(16 << 30)
    return String(repeating: "x", count: Int(partOfSize * Double(size) * seconds / Double(daySeconds)) - overhead)
  }

  private func run(_ prepare: (SimulatedCluster, SimulatedMachine) throws -> (Int) throws -> Void) {
    scenario(with: { plan in
      plan.makeStandalone()
      plan.shortenRetention(to: "\(Self.daySeconds)s")
      plan.sizes.logBytes = Self.size
      plan.sizes.makeRoomForSlowDisks()
      plan.hasAccessRules = true
      plan.shards = 1
      plan.eventLoops = 1
    }) { cluster in
      let node = cluster.machines[0]
      let step = try prepare(cluster, node)
      for second in 1...3 * Self.daySeconds {
        try step(second)
        try cluster.wait(.seconds(1))
      }
      // This also counts what a protocol cannot tell its client.
      #expect(try cluster.metric("tidings_account_refusals", of: node) == 0)
      #expect(try !cluster.require(200, "GET", "/v1/cluster").text.contains("before their age does"))
      let history = try SimulatedCluster.list(
        "events", in: cluster.require(200, "GET", "/v1/history?topic=u/device&limit=40").text)
      #expect((Self.daySeconds - 2...Self.daySeconds + 2).contains(history.count), "the age ends the history")
    }
  }

  private func connect(_ user: String, to node: SimulatedMachine, _ cluster: SimulatedCluster) throws
    -> ScriptedMQTTClient
  {
    try ScriptedMQTTClient(user, at: node, cluster) { $0.password = Bytes(SimulatedUsers.token(of: user)) }
  }

  /// 100 bytes at 10 Hz, with QoS 0.
  private func sendReading(_ device: ScriptedMQTTClient) {
    device.publish(Self.payload(bytesPerSecond: 10 * 220), to: "u/device", MQTTPublishHead(qos: .atMostOnce))
  }

  @Test("A gateway for 5,000 sensors and a device are never refused")
  func gateway() {
    run { cluster, node in
      let (device, gateway) = (try connect("device", to: node, cluster), try connect("gateway", to: node, cluster))
      return { second in
        #expect(gateway.steps[.acknowledged, default: []].count >= 2 * (second - 2))
        sendReading(device)
        for part in 0..<2 {
          gateway.publish(
            Self.payload(bytesPerSecond: 500 * 220, every: 0.5), to: "u/sensors/\(part)",
            MQTTPublishHead(qos: .atLeastOnce, packetIdentifier: UInt16(2 * second + part)))
        }
      }
    }
  }

  @Test("A device, an editor who drags, a public page, a chat and a stream of answers are never refused")
  func others() {
    run { cluster, node in
      let page =
        "p: {protocol: 'pusher', id: '2', key: 'page', secrets: 'the secret of the page', channelWebhooks: true}"
      cluster.operatorFiles.write("{\(page)}", to: SimulationPlan.applicationsPath)
      try cluster.wait(.seconds(3))
      let device = try connect("device", to: node, cluster)
      let editor = ScriptedConnection(to: node, cluster)
      try editor.call(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1", as: "editor"), until: "101")
      func post(_ body: String, to topic: String, with token: String) throws {
        let response = try cluster.ask(
          node, "POST", "/v1/topics/\(topic)", headers: ["Authorization: Bearer \(token)"], body: body)
        #expect(response.status == 200)
      }
      return { second in
        sendReading(device)
        // A shape is dragged at 60 Hz, for a third of the time.
        let update = Self.payload(bytesPerSecond: 20 * 970)
        editor.send(WebSocketInput.frame(#"{"op":"publish","topic":"u/drawing","data":"\#(update)"}"#))
        // Each view is announced when it comes and when it goes, which is more than five views in a real second take.
        let view = ScriptedConnection(to: node, cluster)
        try view.call(WebSocketInput.upgrade(to: "/app/page?protocol=7", protocol: "pusher"), until: "established")
        try view.call(
          WebSocketInput.frame(#"{"event":"pusher:subscribe","data":{"channel":"news-\#(second)"}}"#),
          until: "subscription_succeeded")
        cluster.after(.milliseconds(900), view.close)
        try post("Hello", to: "u/chat", with: SimulatedUsers.token(of: "member-\(second % 10)"))
        // Three answers at a time, with 30 pieces a second, from a backend whose token names no user.
        try post(
          Self.payload(bytesPerSecond: 3 * 30 * 130), to: "u/answers/\(second)",
          with: SimulatedUsers.token(claims: ##"{"exp":4000000000,"tidings":{"publish":["u/answers/#"]}}"##))
      }
    }
  }
}
