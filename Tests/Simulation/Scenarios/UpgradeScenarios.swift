import Core
import Disks
import Testing

@testable import Simulator

@Suite("An upgrade to a release with a new format level", .optimised)
struct UpgradeScenarios {
  @Test(
    "Until the upgrade is finished, the new feature is refused and all nodes can go back", arguments: [false, true])
  func goingBack(isStandalone: Bool) {
    scenario(with: { plan in
      plan.sizes.snapshotEveryEntries = 10
      if isStandalone { plan.makeStandalone() }
    }) { cluster in
      try cluster.roll(cluster.machines, next: true)
      try cluster.waitForStatus("the upgrade to release 99.0.0 is not finished")
      #expect(try cluster.require(400, "POST", NextRelease.path).text.contains("run release 99.0.0 or newer"))
      try cluster.roll(cluster.machines, next: false)
    }
  }

  @Test("Finishing needs the new program on all nodes, and also a broker that only its shards remember")
  func obstacles() {
    scenario { cluster in
      try cluster.roll(cluster.brokers + [cluster.edges[0]], next: true)
      try cluster.requireRefusal("edge-2 runs an older program: restart it with release 99.0.0")
      try cluster.roll(cluster.edges, next: true)
      try cluster.stop(cluster.brokers[2])
      try cluster.requireRefusal("broker-3 is absent: start it with release 99.0.0")
      for machine in cluster.running { cluster.restart(machine) }
      try cluster.requireRefusal("broker-3 is absent")
      cluster.start(cluster.brokers[2])
      try cluster.upgrader.finish(cluster)
    }
  }

  @Test("After finishing, the old program names the release that it needs, as a broker and as an edge")
  func tooLate() {
    scenario { cluster in
      try cluster.roll(cluster.machines, next: true)
      try cluster.upgrader.finish(cluster)
      try cluster.wait(.seconds(1))
      for machine in [cluster.brokers[0], cluster.edges[0]] {
        let before = machine.disk.nodeState
        cluster.upgrader.install(next: false, on: machine, cluster)
        try cluster.wait(until: "\(machine.name) refuses to run") { machine.hasNextRelease }
        #expect(machine.disk.nodeState == before)
      }
    }
  }

  @Test("A broker that has gone back before it could save the new level stops, and stores nothing of that level")
  func goingBackWhileFinishing() {
    scenario { cluster in
      try cluster.roll(cluster.machines, next: true)
      try cluster.retry(until: "the upgrade can be finished") {
        try cluster.edges.allSatisfy {
          try cluster.ask($0, "POST", SimulatedUpgrader.path + "?dryRun=true").status == 200
        }
      }
      let leader = try cluster.requireLeader()
      let late = try #require(cluster.brokers.first { $0 !== leader })
      cluster.pause(late, for: .seconds(60))
      try cluster.upgrader.finish(cluster)
      cluster.upgrader.install(next: false, on: late, cluster)
      try cluster.wait(until: "\(late.name) refuses to run") { late.hasNextRelease }
      #expect(late.disk.nodeState?.level == FormatLevel.newest)
    }
  }
}

extension SimulatedCluster {
  fileprivate func roll(_ machines: [SimulatedMachine], next: Bool) throws {
    for machine in machines {
      upgrader.install(next: next, on: machine, self)
      try wait(.seconds(3))
      try require(200, "GET", "/readyz/cluster")
    }
  }

  fileprivate func requireRefusal(_ reason: String) throws {
    try retry(until: "finishing is refused with '\(reason)'") {
      try require(409, "POST", SimulatedUpgrader.path).text.contains(reason)
    }
    #expect(brokers.allSatisfy { $0.disk.nodeState?.level == FormatLevel.newest })
  }
}
