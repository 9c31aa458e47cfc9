import Core
import Hosting
import Testing

@testable import Simulator

@Suite("Copies and other clusters, with the same secret and network", .optimised)
struct CopyScenarios {
  @Test("A copy of all volumes does not call the original, even while its --join does not resolve")
  func copyOfAllVolumes() {
    scenario { cluster in
      try cluster.wait(.seconds(2))
      cluster.resolvesStrangers = false
      for broker in cluster.brokers { cluster.startStranger(like: broker, isCopy: true) }
      try cluster.wait(.seconds(5))
      cluster.resolvesStrangers = true
      try cluster.requireSeparateService()
    }
  }

  @Test("A new cluster forms although one of its brokers has the address of a dead one")
  func reusedAddress() {
    scenario { cluster in
      let dead = cluster.brokers[0]
      cluster.kill(dead)
      cluster.startStranger(like: dead, isCopy: false, at: dead.address)
      try cluster.wait(.seconds(5))
      for broker in cluster.brokers.dropFirst() { cluster.startStranger(like: broker, isCopy: false) }
      try cluster.requireSeparateService()
    }
  }

  @Test("Nodes with another name stay out, although their --join names the cluster")
  func otherName() {
    scenario { cluster in
      let options = ["--cluster-name", "staging"] + cluster.joinOption
      let copy = cluster.startStranger(like: cluster.brokers[0], isCopy: true, options)
      for model in [cluster.brokers[1], cluster.edges[0]] {
        let new = cluster.startStranger(like: model, isCopy: false, options)
        try cluster.wait(until: new, logs: "a cluster without a name, but this node to the cluster 'staging'")
      }
      try cluster.wait(.seconds(3))
      #expect(copy.refusal?.contains("tidings restore") == true)
      #expect(cluster.strangers.allSatisfy { $0.process?.hasServed != true })
      cluster.removeStrangers()
    }
  }

  @Test("A broker that its copy has displaced returns without a restart when the copy is gone")
  func displaced() {
    scenario { cluster in
      let leader = try cluster.requireLeader()
      let original = try #require(cluster.brokers.first { $0 !== leader })
      cluster.expectsStranger = true
      cluster.pause(original, for: .seconds(600))
      try cluster.wait(.seconds(4))
      cluster.startStranger(like: original, isCopy: true, ["--join", "\(leader.address(.cluster))"])
      try cluster.wait(until: "the copy has entered") { cluster.hasMetStranger }
      #expect(try cluster.ask(leader, "GET", "/readyz/cluster?wait=20").status == 200)
      try cluster.waitForAcknowledgements()
      cluster.removeStrangers()
      // It lacks what the copy has acknowledged in its name, and must repair that.
      original.disk.isDamaged = true
      original.process?.resume()
      try cluster.wait(until: "it has repaired a shard") { cluster.report.repaired > 0 }
      try cluster.require(200, "GET", "/readyz/cluster?wait=20")
      cluster.kill(leader)
      try cluster.waitForAcknowledgements()
    }
  }

  @Test("An edge does not follow its --join to brokers that have created another cluster")
  func replacedBrokers() {
    scenario { cluster in
      let broker = cluster.startStranger(
        like: cluster.brokers[0], isCopy: false, ["--bootstrap-expect", "1", "--replicas", "1"])
      let edge = cluster.startStranger(like: cluster.edges[0], isCopy: false)
      try cluster.wait(until: "the edge serves") { edge.process?.hasServed == true }
      let volume = broker.disk
      cluster.kill(broker)
      cluster.replaceDisk(of: broker, atNewAddress: false)
      cluster.start(broker)
      try cluster.retry(until: "the edge finds the other cluster") {
        try cluster.ask(edge, "GET", "/readyz").text.contains("unrelated cluster")
      }
      #expect(try cluster.ask(edge, "POST", "/v1/topics/other", body: "x").status == 503)
      cluster.kill(broker)
      broker.disk = volume
      cluster.start(broker)
      try cluster.retry(until: "the edge serves again") { try cluster.ask(edge, "GET", "/readyz").status == 200 }
      cluster.removeStrangers()
    }
  }
}

extension SimulatedCluster {
  fileprivate var joinOption: [String] { ["--join", brokers.map { "\($0.address(.cluster))" }.joined(separator: ",")] }

  fileprivate func requireSeparateService() throws {
    try wait(until: "the strangers serve") { strangers.allSatisfy { $0.process?.hasServed == true } }
    try retry(until: "they store a message") {
      try ask(strangers[0], "POST", "/v1/topics/other", body: "x").status == 200
    }
    try waitForAcknowledgements()
    removeStrangers()
  }
}
