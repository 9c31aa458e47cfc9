import Core
import Disks
import Testing

@testable import Simulator

/// Each story runs in a cluster of strangers, because the checks of the main cluster allow no node to refuse its start.
@Suite("An operator starts nodes without their rules or their volumes, at random moments", .optimised)
struct MistakeScenarios {
  @Test("No node without rules serves what was published through a node with rules")
  func forgottenRules() {
    var (secrets, refusals) = (0, 0)
    for story in 0..<4 { forgetRules(story: story, onSecret: { secrets += 1 }, onRefusal: { refusals += 1 }) }
    #expect(secrets > 0 && refusals > 0, "the stories have tested nothing")
  }

  private func forgetRules(story: Int, onSecret: @escaping () -> Void, onRefusal: @escaping () -> Void) {
    mistakeScenario { cluster in
      var random = SeededGenerator(seed: scenarioSeed << 8 | UInt64(story))
      // Half of the stories begin with an open cluster. In the others, some founders have rules.
      let nodes = cluster.machines.map {
        cluster.startStranger(like: $0, isCopy: false, lacksRules: story % 2 == 0 || random.below(2) == 0)
      }
      for _ in 0..<10 {
        let node = nodes[random.below(nodes.count)]
        cluster.kill(node, cuttingPower: random.below(2) == 0)
        node.lacksRules = random.below(2) == 0
        // Some nodes stay down while the next one changes.
        if random.below(4) > 0 { for each in nodes { cluster.start(each) } }
        let end = cluster.now + .milliseconds(random.below(3000))
        while cluster.now < end {
          for each in nodes where each.isUp {
            let isForgetful = each.lacksRules
            cluster.request(
              isForgetful ? "GET" : "PUT", "/v1/topics/h/private", body: isForgetful ? "" : "secret", to: each
            ) {
              response throws(CheckError) in
              guard let response else { return }
              if !isForgetful, response.status == 200 { onSecret() }
              if response.body.text.contains("without rules") { onRefusal() }
              if isForgetful, response.body.text == "secret" {
                throw CheckError("\(each.name) serves a private message")
              }
            }
          }
          try cluster.wait(.milliseconds(40))
        }
      }
      cluster.removeStrangers()
    }
  }

  @Test("After 'tidings init', empty directories never become a second cluster", arguments: 0..<2)
  func lostVolumes(story: Int) {
    mistakeScenario { cluster in
      var random = SeededGenerator(seed: scenarioSeed << 8 | UInt64(story))
      let nodes = cluster.machines.map { cluster.startStranger(like: $0, isCopy: false, ["--bootstrap", "manual"]) }
      let brokers = nodes.filter(\.isBroker)
      try cluster.wait(.seconds(5))
      #expect(brokers.allSatisfy { $0.disk.clusterID == nil })
      try cluster.runInit(on: brokers[random.below(brokers.count)])
      try cluster.wait(until: "the cluster exists") { nodes.allSatisfy { $0.process?.hasServed == true } }
      let first = try #require(brokers[0].disk.clusterID)
      let volumes = brokers.map(\.disk)

      func restart(_ node: SimulatedMachine, on disk: SimulatedDisk) {
        cluster.kill(node, cuttingPower: random.below(2) == 0)
        node.disk = disk
        cluster.start(node)
      }
      func unmountAll() {
        for broker in brokers { cluster.kill(broker) }
        for broker in brokers { restart(broker, on: SimulatedDisk(capacity: cluster.plan.diskBytes)) }
      }
      for step in 0..<8 {
        let index = random.below(nodes.count)
        if step % 4 == 0 {
          unmountAll()
        } else if nodes[index].isBroker {
          restart(
            nodes[index], on: random.below(2) == 0 ? volumes[index] : SimulatedDisk(capacity: cluster.plan.diskBytes))
        } else {
          restart(nodes[index], on: nodes[index].disk)
        }
        try cluster.wait(.milliseconds(random.below(step % 4 == 0 ? 8000 : 2000)))
        #expect(brokers.allSatisfy { [nil, first].contains($0.disk.clusterID) })
      }
      cluster.removeStrangers()
    }
  }

  @Test("The status calls an erasure finished only when no disk has the data, also of a broker that was down")
  func erasure() {
    scenario(with: { ($0.shards, $0.sizes.eraseAfter) = (1, .seconds(1)) }) { cluster in
      func erasure() throws -> String {
        let status = try ReceivedJSON.members(of: Bytes(cluster.ask(cluster.edges[0], "GET", "/v1/cluster").text))
        return try #require(ReceivedJSON.members(of: Bytes(status["cluster"] ?? ""))["erasure"])
      }
      func isOnDisk(of broker: SimulatedMachine) -> Bool {
        ["", "/shards/0"].flatMap { broker.disk.folder(at: SimulationPlan.dataPath + $0)?.files ?? [] }.contains {
          String(decoding: $0.file.writtenBytes, as: UTF8.self).contains("ann-smith")
        }
      }
      try cluster.require(200, "POST", "/v1/topics/h/ann-smith", body: "hello")
      let absent = cluster.brokers[2]
      try cluster.wait(until: "all brokers have it") { cluster.brokers.allSatisfy(isOnDisk) }
      try cluster.stop(absent)
      try cluster.require(204, "DELETE", "/v1/streams/h/ann-smith")
      try cluster.retry(until: "only one broker is awaited", within: .seconds(90)) {
        try erasure().contains(#""finished":false,"waitingFor":["\#(absent.name)"]"#) && cluster.report.erasedBytes > 0
      }
      #expect(cluster.brokers.filter(isOnDisk).map(\.name) == [absent.name])
      cluster.start(absent)
      try cluster.retry(until: "it is finished", within: .seconds(90)) { try erasure().contains(#""finished":true"#) }
      #expect(!cluster.brokers.contains(where: isOnDisk))
    }
  }

  private func mistakeScenario(_ script: (SimulatedCluster) throws -> Void) {
    scenario(with: { ($0.hasAccessRules, $0.shards) = (true, 1) }, script)
  }
}

extension SimulatedCluster {
  fileprivate func runInit(on broker: SimulatedMachine) throws {
    try InitRequest(at: SimulationPlan.dataPath, in: try #require(broker.process).files).write(.waiting)
  }
}
