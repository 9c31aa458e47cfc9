import Core
import Glibc
import Hosting
import Raft
import Replica
import TestSupport
import Testing

@testable import Simulator

/// It decides the timing of networks, disks and elections. `TIDINGS_SCENARIO_SEED` runs the same scripts with another
/// one.
let scenarioSeed = getenv("TIDINGS_SCENARIO_SEED").map { UInt64(String(cString: $0))! } ?? 1

/// For a test with many expensive cases. `.ci/run` takes every fourth case, beginning with the first, and
/// `Tests/search` all.
func casesToRun<Case>(_ all: some Sequence<Case>) -> [Case] {
  let takesAll = getenv("TIDINGS_SEEDS").map { String(cString: $0) } == "all"
  return all.enumerated().filter { takesAll || $0.offset.isMultiple(of: 4) }.map(\.element)
}

extension Trait where Self == ConditionTrait {
  /// Every suite of scenarios has this trait, so that plain `swift test` skips it.
  static var optimised: Self { .enabled(if: isStartedByTestsRun, "It needs the optimiser. Run: Tests/run all unit") }
}

/// Runs a script on three whole brokers and two edges, in virtual time, while clients publish and subscribe. The
/// simulator checks all guarantees during the script, and afterwards that the cluster recovers and survives a power
/// cut.
@discardableResult
func scenario(
  with change: (inout SimulationPlan) -> Void = { _ in }, afterAcknowledgements: Int = 10,
  sourceLocation: SourceLocation = #_sourceLocation, _ script: (SimulatedCluster) throws -> Void
) -> SimulationReport {
  var plan = SimulationPlan(scenario: scenarioSeed)
  plan.publishers = 2
  plan.subscribers = 2
  plan.thinkMilliseconds = 300
  change(&plan)
  var log: [String] = []
  let cluster = SimulatedCluster(plan) { log.append($0) }
  do throws(Violation) {
    try cluster.run {
      try cluster.wait(until: "messages are acknowledged") { cluster.ledger.acknowledgedCount >= afterAcknowledgements }
      try script(cluster)
    }
  } catch {
    Issue.record("\(log.suffix(40).joined(separator: "\n"))\n\(error)", sourceLocation: sourceLocation)
  }
  return cluster.report
}

extension SimulationPlan {
  mutating func makeStandalone() {
    brokers = 1
    replicas = 1
    edges = 0
    isClustered = false
    brokersServeClients = true
  }
}

extension SimulatedCluster {
  var edges: [SimulatedMachine] { machines.filter { !$0.isBroker } }
  var running: [SimulatedMachine] { machines.filter(\.isUp) }

  /// Like `wait(until:)`, for a condition that makes requests.
  func retry(until goal: String, within limit: TimeSpan = .seconds(30), _ isReached: () throws -> Bool) throws {
    let end = now + limit
    while now <= end {
      if try isReached(), now <= end { return }
      try wait(.milliseconds(100))
    }
    throw CheckError("it took more than \(limit.milliseconds) ms until \(goal)")
  }

  func waitForStatus(_ text: String) throws {
    try retry(until: "the status says '\(text)'") { try require(200, "GET", "/v1/cluster").text.contains(text) }
  }

  /// Publishes a message. Returns whether its time is so many milliseconds ahead of the correct one, give or take five
  /// seconds.
  func stampsMessage(to topic: String, ahead: Int64) throws -> Bool {
    let time = try #require(ReceivedJSON.members(of: require(200, "POST", "/v1/topics/\(topic)", body: "x"))["time"])
    let expected = SimulatedMachine.correctTime(now).milliseconds + ahead
    return (WallTime(milliseconds: expected - 5000).timestamp...WallTime(milliseconds: expected + 5000).timestamp)
      .contains(time)
  }

  /// The sum of a metric over its labels.
  func metric(_ name: String, of machine: SimulatedMachine) throws -> Int {
    let lines = try ask(machine, "GET", "/metrics").text.split(separator: "\n").filter {
      $0.hasPrefix(name + " ") || $0.hasPrefix(name + "{")
    }
    try #require(!lines.isEmpty)
    return try lines.reduce(0) { sum, line in try sum + #require(Int(line.split(separator: " ").last ?? "")) }
  }

  func pause(_ machine: SimulatedMachine, for span: TimeSpan) { machine.process?.pausedUntil = now + span }

  func wait(until machine: SimulatedMachine, logs text: String) throws {
    try wait(until: "\(machine.name) logs '\(text)'") {
      machine.process?.logLines.contains { $0.contains(text) } == true
    }
  }

  func waitUntilVoter(_ broker: SimulatedMachine) throws {
    try wait(until: "\(broker.name) votes") {
      broker.disk.nodeID.flatMap { leader(of: 0)?.status.raft.membership.isVoter($0) } == true
    }
  }

  /// The response of one node to one request.
  func ask(_ machine: SimulatedMachine, _ method: String, _ target: String, headers: [String] = [], body: String = "")
    throws -> (
      status: Int, text: String
    )
  {
    var result: SimulatedRequest.Response??
    request(method, target, headers: headers, body: body, to: machine) { result = $0 }
    try wait(until: "the request ends") { result != nil }
    let response = try #require(result ?? nil)
    return (response.status, response.body.text)
  }

  /// Sends SIGTERM. The node stays down until it is started.
  func stop(_ machine: SimulatedMachine) throws {
    machine.isHeld = true
    machine.process?.signal(.terminate)
    try wait(until: "\(machine.name) has ended") { !machine.isUp }
    // The service manager tries to start it again within this time.
    try wait(.seconds(3))
    machine.isHeld = false
  }

  func restart(_ machine: SimulatedMachine, cuttingPower: Bool = false) {
    kill(machine, cuttingPower: cuttingPower)
    start(machine)
  }

  func waitForAcknowledgements(within limit: TimeSpan = .seconds(30)) throws {
    let before = ledger.acknowledgedCount
    try wait(until: "more messages are acknowledged", within: limit) { ledger.acknowledgedCount >= before + 5 }
  }

  /// Splits by hash, and waits until all running nodes know the new shards.
  func split(to count: Int) throws { try split(#"{"to":\#(count)}"#) }

  func split(topics filter: String) throws { try split(#"{"topics":"\#(filter)"}"#) }

  private func split(_ body: String) throws {
    let plan = try ReceivedJSON.members(of: require(200, "POST", SimulatedSplitter.path + "?confirm=true", body: body))
    ledger.promisedShards = try #require(Int(plan["planned"] ?? ""))
    try waitForSplits(within: .seconds(30))
  }

  func requireLeader(ofTopic topic: String) throws -> SimulatedMachine {
    try requireLeader(of: ledger.map.shard(of: Bytes(topic)).index)
  }

  func requireLeader(of shard: Int = 0) throws -> SimulatedMachine {
    try wait(until: "shard \(shard) has a leader") { leader(of: shard) != nil }
    return try #require(leader(of: shard)).machine
  }
}
