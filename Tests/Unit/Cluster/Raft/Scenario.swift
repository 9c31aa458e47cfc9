import Core

@testable import Raft

/// A cluster that only executes the commands of a scenario, and records a trace.
///
/// Messages wait until they are delivered, and the clock stands still until a command advances it. Disks complete
/// everything immediately, unless a command makes them slow. `Scenarios/README.md` lists the commands.
final class Scenario {
  struct Envelope {
    var from: Int
    var to: Int
    var message: RaftMessage
  }

  struct ScenarioError: Error {
    let text: String
    init(_ text: String) { self.text = text }
  }

  /// The maximum number of deliveries for one command.
  static let mostDeliveries = 1000

  let ledger = Ledger()
  var nodes: [TestNode] = []
  var network: [Envelope] = []
  var blocked: Set<[Int]> = []
  var clock = Instant.zero
  var choices: [(String, Int)] = []
  var applied: [Offset] = []
  /// The trace of the current command.
  var trace: [String] = []
  var isQuiet = false

  func node(_ word: Substring?) throws -> Int {
    guard let word, let number = Int(word), number >= 1, number <= nodes.count else {
      throw ScenarioError("no node \(word ?? "named")")
    }
    return number - 1
  }

  /// Executes one command and returns its trace.
  func perform(_ command: String) throws -> [String] {
    trace = []
    isQuiet = false
    var words = command.split(separator: " ")
    if words.first == "quietly" {
      isQuiet = true
      words.removeFirst()
    }
    guard let verb = words.first else { throw ScenarioError("no command") }
    let before = ledger.violations.count
    try execute(verb, words.dropFirst())
    for violation in ledger.violations.dropFirst(before) { trace.append("VIOLATED \(violation)") }
    return trace
  }

  func record(_ line: String) { if !isQuiet { trace.append(line) } }

  /// Applies an event to a node and processes the output.
  func at(_ index: Int, _ event: (TestNode) -> Void) {
    let node = nodes[index]
    guard node.isUp else { return }
    event(node)
    processOutput(index)
  }

  func processOutput(_ index: Int) {
    let node = nodes[index]
    while node.isUp {
      while !node.output.isEmpty { drain(index) }
      guard !node.isDiskSlow, !node.disk.isIdle else { return }
      while !node.disk.hardStateQueue.isEmpty { node.completeHardState(at: clock) }
      while !node.disk.logQueue.isEmpty { node.completeLog(at: clock) }
    }
  }

  private func drain(_ index: Int) {
    let node = nodes[index]
    let output = node.output
    node.submitDiskRequests()
    node.output.removeAll()
    ledger.check(facts: output.facts, at: node.id)
    for fact in output.facts {
      if case .becameLeader(let term, _) = fact { ledger.check(leader: node.id, term: term, log: node.disk.cached) }
      if case .snapshotInstalled(let mark) = fact { applied[index] = max(applied[index], mark.state) }
      trace.append("  \(index + 1) \(fact.traceText)")
    }
    if let state = output.hardState { record("  \(index + 1) saves \(state.traceText)") }
    for write in output.writes { record("  \(index + 1) \(write.traceText)") }
    for piece in output.snapshotWrites { record("  \(index + 1) \(piece.traceText)") }
    if let offset = output.committed {
      record("  \(index + 1) commits up to \(offset)")
      ledger.check(
        committed: offset, after: applied[index], log: node.disk.cached, at: node.id, term: node.machine.term)
      applied[index] = max(applied[index], offset)
    }
    for message in output.messages { send(message.message, from: index, to: message.to) }
    for beat in output.heartbeats { send(.heartbeat(beat.heartbeat), from: index, to: beat.to) }
    for reply in output.heartbeatReplies { send(.heartbeatReply(reply.reply), from: index, to: reply.to) }
    for fetch in output.fetches {
      record("  \(index + 1) reads entries from \(fetch.from) for \(fetch.follower.short)")
      node.machine.fetched(fetch, node.fetch(fetch), at: clock, into: &node.output)
    }
    for read in output.snapshotReads {
      record("  \(index + 1) reads its snapshot of \(read.state) from byte \(read.position) for \(read.follower.short)")
      let answer = node.read(read)
      node.machine.snapshotRead(read, answer?.bytes, isLast: answer?.isLast ?? false, at: clock, into: &node.output)
    }
  }

  private func send(_ message: RaftMessage, from: Int, to node: NodeID) {
    let to = Int(node.value) - 1
    guard !blocked.contains([from, to]) else { return record("  lost \(from + 1)→\(to + 1) \(message.traceText)") }
    network.append(Envelope(from: from, to: to, message: message))
  }

  func deliver(_ place: Int) {
    let envelope = network.remove(at: place)
    guard nodes[envelope.to].isUp else {
      return record("lost \(envelope.from + 1)→\(envelope.to + 1) \(envelope.message.traceText)")
    }
    record("\(envelope.from + 1)→\(envelope.to + 1) \(envelope.message.traceText)")
    at(envelope.to) { $0.machine.receive(envelope.message, from: nodes[envelope.from].id, at: clock, into: &$0.output) }
  }
}
