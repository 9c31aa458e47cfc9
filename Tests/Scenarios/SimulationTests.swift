import Core
import World
import Testing

/// Runs a few seeds with all checks of a debug build. `Tests/System/process/test_simulation.py` runs many more with `tidings-lab sim`.
@Suite struct SimulationTests {
  @Test("A cluster keeps all guarantees during random faults", arguments: 1...8 as ClosedRange<UInt64>)
  func guaranteesHold(seed: UInt64) throws {
    let cluster = SimulatedCluster(SimulationPlan(seed: seed, duration: .seconds(10)))
    do throws(Violation) { try cluster.run() } catch { Issue.record("seed \(seed): \(error)") }
    #expect(cluster.report.acknowledged > 0, "seed \(seed)")
    #expect(cluster.report.deliveries > 0, "seed \(seed)")
  }

  @Test("The same seed gives the same run")
  func isDeterministic() throws {
    func trace() throws -> UInt64 {
      let cluster = SimulatedCluster(SimulationPlan(seed: 77, duration: .seconds(10)))
      try cluster.run()
      return cluster.traceHash
    }
    #expect(try trace() == trace())
  }

  @Test("MQTT clients keep their sessions during random faults")
  func mqttSessions() throws {
    var report = SimulationReport()
    for seed in 14...16 as ClosedRange<UInt64> {
      let cluster = SimulatedCluster(SimulationPlan(seed: seed, duration: .seconds(10)))
      do throws(Violation) { try cluster.run() } catch { Issue.record("seed \(seed): \(error)") }
      report.add(cluster.report)
    }
    #expect(report.mqttAcknowledged > 0 && report.mqttDeliveries > 0 && report.wills > 0, "\(report)")
  }

  @Test("Durable streams stay complete during random faults")
  func durableStreams() throws {
    var report = SimulationReport()
    for seed in [9, 12] as [UInt64] {
      let cluster = SimulatedCluster(SimulationPlan(seed: seed, duration: .seconds(10)))
      do throws(Violation) { try cluster.run() } catch { Issue.record("seed \(seed): \(error)") }
      report.add(cluster.report)
    }
    #expect(report.streamsClosed > 0 && report.streamsDeleted > 0 && report.streamReads > 0, "\(report)")
  }
}
