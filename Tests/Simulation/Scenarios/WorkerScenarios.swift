import Core
import Hosting
import Testing

@testable import Simulator

/// A worker that follows the rules for client libraries, in the group `g` on `h/#`.
private final class ScriptedWorker: SimulatedClient {
  struct Job {
    let topic: String
    let position: String
    let attempt: Int
    let text: String
  }

  enum Outcome {
    case done(after: TimeSpan)
    case retry(delaySeconds: Int)
    case release
    /// The worker's process ends, and starts again a second later.
    case crash
  }

  let description = "a worker"
  let stalledUntil = Instant.zero
  private(set) var begun: [Job] = []
  /// By position.
  private(set) var running: [String: Job] = [:]
  private unowned let cluster: SimulatedCluster
  private let limit: Int
  private let attempts: Int
  private let handle: (Job) -> Outcome
  private var nodes: [SimulatedMachine]
  private var socket: SimulatedSocket?
  private var exchange = HTTPExchange()
  private var input = ""
  private var finished: [String] = []
  private var isStopped = false

  init(
    at nodes: [SimulatedMachine], limit: Int, attempts: Int = 0, _ cluster: SimulatedCluster,
    handle: @escaping (Job) -> Outcome
  ) {
    self.nodes = nodes
    self.limit = limit
    self.attempts = attempts
    self.cluster = cluster
    self.handle = handle
    join()
    extendRegularly()
  }

  func stop() {
    isStopped = true
    socket.take()?.close()
  }

  private func join() {
    guard !isStopped else { return }
    let holding = running.values.map { #""\#($0.position):\#($0.attempt):\#($0.topic)""# }.sorted()
    let target = "/v1/events?group=g&topic=h/%23&worker=w&since=earliest&limit=\(limit)&attempts=\(attempts)"
    exchange = HTTPExchange()
    input = ""
    let socket = cluster.connect(self, to: nodes[0])
    socket.capacity = .max
    self.socket = socket
    let body = #"{"holding":[\#(holding.joined(separator: ","))]}"#
    cluster.send(HTTPExchange.request("POST", target, ["Accept: application/x-ndjson"], body: body), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    guard let socket = socket.take() else { return }
    socket.close()
    nodes.append(nodes.removeFirst())
    cluster.after(.milliseconds(200)) { self.join() }
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      case .head(let status): if status != 200 { connectionEnded(cluster) }
      case .end: connectionEnded(cluster)
      case .body(let body):
        input += body.text
        guard body.array.contains(UInt8(ascii: "\n")) else { continue }
        var lines = input.utf8.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        input = String(decoding: lines.removeLast(), as: UTF8.self)
        for line in lines where !line.isEmpty && socket != nil {
          try begin(ReceivedJSON.members(of: Bytes(Array(line))))
        }
      }
    }
  }

  private func begin(_ event: [String: String]) throws(CheckError) {
    guard let topic = event["topic"], let position = event["position"], let attempt = Int(event["attempt"] ?? "")
    else { return }
    guard running.count < limit else { throw CheckError("a worker got \(position) although it has \(limit) jobs") }
    let job = Job(
      topic: topic, position: position, attempt: attempt, text: String(event["data", default: ""].prefix(20)))
    let name = #""position":"\#(position)","attempt":\#(attempt)"#
    begun.append(job)
    switch handle(job) {
    case .done(let time):
      running[position] = job
      cluster.after(time) { self.finish(job) }
    case .retry(let delay): post("retry", #"{\#(name),"delay":\#(delay)}"#)
    case .release: post("release", #"{\#(name),"releases":\#(event["releases"] ?? "0")}"#)
    case .crash:
      running = [:]
      socket.take()?.close()
      cluster.after(.seconds(1)) { self.join() }
    }
  }

  private func finish(_ job: Job) {
    guard running[job.position]?.attempt == job.attempt else { return }
    running[job.position] = nil
    finished.append(#""\#(job.position)""#)
    guard finished.count == 1 else { return }
    cluster.after(.milliseconds(1)) { [self] in
      post("ack", #"{"positions":[\#(finished.joined(separator: ","))]}"#)
      finished = []
    }
  }

  private func extendRegularly() {
    guard !isStopped else { return }
    let jobs = running.values.map { #"{"position":"\#($0.position)","attempt":\#($0.attempt)}"# }.sorted()
    if !jobs.isEmpty { post("extend", #"{"jobs":[\#(jobs.joined(separator: ","))],"ackWait":30}"#) }
    cluster.after(.seconds(10)) { self.extendRegularly() }
  }

  private func post(_ action: String, _ body: String) {
    guard !isStopped else { return }
    cluster.request("POST", "/v1/groups/g/\(action)?topic=h/%23", body: body, to: nodes[0]) { [self] response in
      if (response?.status ?? 503) == 503 { cluster.after(.milliseconds(200)) { self.post(action, body) } }
    }
  }
}

extension [ScriptedWorker] {
  fileprivate var running: Int { reduce(0) { $0 + $1.running.count } }

  /// The attempts of each job, by its text.
  fileprivate var attempts: [String: [Int]] {
    Dictionary(grouping: flatMap(\.begun), by: \.text).mapValues { $0.map(\.attempt).sorted() }
  }
}

@Suite("Workers of a consumer group", .optimised)
struct WorkerScenarios {
  private func jobs(_ count: Int) -> [String] { (0..<count).map { "job \($0)" } }
  private func once(_ jobs: [String]) -> [String: [Int]] { Dictionary(uniqueKeysWithValues: jobs.map { ($0, [1]) }) }

  enum Restart: CaseIterable { case edgesFirst, brokersFirst, allRoles }

  @Test("Long jobs run once through a rolling restart of all nodes", arguments: Restart.allCases)
  func rollingRestart(order: Restart) {
    scenario(with: {
      $0.shards = 2
      $0.edges = order == .allRoles ? 0 : 2
      $0.brokersServeClients = order == .allRoles
    }) { cluster in
      let nodes = order == .allRoles ? cluster.brokers : cluster.edges
      var workers = [nodes, nodes.reversed()].map {
        ScriptedWorker(at: $0, limit: 3, cluster) { _ in .done(after: .seconds(45)) }
      }
      defer { workers.forEach { $0.stop() } }
      try cluster.publish(jobs(6))
      try cluster.wait(until: "all jobs run") { workers.running == 6 }
      // It would get each job that the group takes for lost.
      workers.append(ScriptedWorker(at: nodes, limit: 6, cluster) { _ in .done(after: .zero) })
      for node in order == .edgesFirst ? cluster.edges + cluster.brokers : cluster.brokers + cluster.edges {
        node.process?.signal(.terminate)
        try cluster.wait(until: "\(node.name) has ended") { !node.isUp }
        try cluster.wait(until: "\(node.name) runs again") { node.isUp }
        try cluster.require(200, "GET", "/readyz/cluster")
      }
      #expect(workers.running == 6, "the restart must not take longer than the jobs")
      try cluster.wait(.seconds(80))
      #expect(workers.attempts == once(jobs(6)))
    }
  }

  @Test("A busy worker whose edge is killed keeps its job, and the next job goes to a free worker at once")
  func busyAfterReconnect() {
    scenario { cluster in
      let busy = ScriptedWorker(at: cluster.edges, limit: 1, cluster) { _ in .done(after: .seconds(60)) }
      defer { busy.stop() }
      try cluster.publish(["long"])
      try cluster.wait(until: "the job runs") { busy.running.count == 1 }
      cluster.kill(cluster.edges[0])
      try cluster.wait(.seconds(5))
      let free = ScriptedWorker(at: [cluster.edges[1]], limit: 1, cluster) { _ in .done(after: .zero) }
      defer { free.stop() }
      try cluster.publish(jobs(4))
      try cluster.wait(until: "the short jobs are done", within: .seconds(2)) { free.begun.count == 4 }
      #expect([busy, free].attempts == once(["long"] + jobs(4)))
    }
  }

  @Test(
    "Jobs that several shards have sent to a busy worker's edge reach a free worker at another edge within a second")
  func severalShards() {
    scenario(with: { $0.shards = 4 }) { cluster in
      let workers = zip(cluster.edges, [TimeSpan.seconds(60), .zero]).map { edge, time in
        ScriptedWorker(at: [edge], limit: 1, cluster) { _ in .done(after: time) }
      }
      defer { workers.forEach { $0.stop() } }
      try cluster.wait(.seconds(2))
      try cluster.publish(jobs(16))
      try cluster.wait(until: "all jobs have begun", within: .seconds(1)) { workers.attempts == once(jobs(16)) }
    }
  }

  @Test("The workers' limits alone decide how many jobs run at once", arguments: [(1, 16, 500_000), (4, 128, 1)])
  func concurrency(workerCount: Int, limit: Int, bytes: Int) {
    scenario(with: { $0.shards = 1 }) { cluster in
      let workers = (0..<workerCount).map { _ in
        ScriptedWorker(at: [cluster.edges[0]], limit: limit, cluster) { _ in .done(after: .seconds(600)) }
      }
      defer { workers.forEach { $0.stop() } }
      if bytes == 1 { try cluster.publish(jobs(workerCount * limit)) }
      for _ in 0..<limit where bytes > 1 {
        try cluster.require(200, "POST", "/v1/topics/h/0", body: String(repeating: "x", count: bytes))
      }
      try cluster.wait(until: "all jobs run") { workers.running == workerCount * limit }
    }
  }

  @Test("Only the job that crashes its workers reaches the dead-letter queue, and each delivery has the next attempt")
  func crashingJob() {
    scenario { cluster in
      let workers = cluster.edges.map {
        ScriptedWorker(at: [$0], limit: 8, attempts: 3, cluster) {
          $0.text == "job 9" ? .crash : .done(after: .seconds(4))
        }
      }
      defer { workers.forEach { $0.stop() } }
      try cluster.publish(jobs(40))
      try cluster.wait(.seconds(100))
      #expect(workers.attempts.count == 40 && workers.attempts["job 9"] == [1, 2, 3])
      #expect(workers.attempts.values.allSatisfy { Set($0).count == $0.count && $0.allSatisfy { $0 <= 3 } })
      #expect(try cluster.stored("$tidings/failures") == ["job 9"])
    }
  }

  enum Maintenance: CaseIterable { case killLeader, rollingRestart, split }

  private func perform(_ maintenance: Maintenance, _ cluster: SimulatedCluster) throws {
    switch maintenance {
    case .killLeader: cluster.kill(try cluster.requireLeader())
    case .split: try cluster.split(to: 2)
    case .rollingRestart:
      for node in cluster.brokers + cluster.edges {
        try cluster.stop(node)
        cluster.start(node)
        try cluster.require(200, "GET", "/readyz/cluster")
      }
    }
  }

  @Test("Waiting retries keep their delays and attempts, and hold up no new job", arguments: Maintenance.allCases)
  func retriesSurvive(maintenance: Maintenance) {
    scenario(with: { $0.shards = 1 }) { cluster in
      let worker = ScriptedWorker(at: cluster.edges, limit: 8, cluster) {
        $0.text == "new" || $0.attempt > 1 ? .done(after: .zero) : .retry(delaySeconds: 60)
      }
      defer { worker.stop() }
      try cluster.publish(jobs(40))
      try cluster.wait(until: "all jobs have failed") { worker.begun.count == 40 }
      try cluster.wait(.seconds(2))
      try perform(maintenance, cluster)
      try cluster.publish(["new"])
      try cluster.wait(until: "the new job has begun", within: .seconds(5)) { worker.begun.last?.text == "new" }
      #expect([worker].attempts == once(jobs(40) + ["new"]))
      try cluster.wait(until: "all jobs were retried", within: .seconds(60)) { worker.begun.count == 81 }
      #expect(jobs(40).allSatisfy { [worker].attempts[$0] == [1, 2] })
    }
  }

  @Test("A job that always fails has its five attempts through a rolling restart")
  func attemptsThroughRestart() {
    scenario(with: { $0.shards = 1 }) { cluster in
      let worker = ScriptedWorker(at: cluster.edges, limit: 1, attempts: 5, cluster) { _ in .retry(delaySeconds: 3) }
      defer { worker.stop() }
      try cluster.publish(["bad"])
      try cluster.wait(until: "the job has failed three times") { worker.begun.count == 3 }
      try cluster.wait(.seconds(1))
      try perform(.rollingRestart, cluster)
      try cluster.retry(until: "the job is a dead letter") { try cluster.stored("$tidings/failures") == ["bad"] }
      // A failure in the last moment of a leader is not stored, so the next leader can repeat that attempt.
      let attempts = worker.begun.map(\.attempt)
      #expect(attempts.starts(with: [1, 2, 3, 4]) && attempts == attempts.sorted(), "\(attempts)")
      #expect(attempts.count <= 5 + cluster.brokers.count, "\(attempts)")
    }
  }

  @Test("Each delivery has the exact attempt, whether jobs are retried or released, and while their workers move")
  func exactAttempts() {
    scenario(with: { $0.shards = 2 }) { cluster in
      var expected: [String: Int] = [:]
      var done: Set<String> = []
      let workers = [cluster.edges, cluster.edges.reversed()].map {
        ScriptedWorker(at: $0, limit: 4, cluster) { job in
          #expect(job.attempt == expected[job.text] ?? 1 && !done.contains(job.text), "\(job)")
          switch cluster.clientRandom.below(3) {
          case 0: return .release
          case 1:
            expected[job.text] = job.attempt + 1
            return .retry(delaySeconds: cluster.clientRandom.below(3))
          default:
            done.insert(job.text)
            return .done(after: .milliseconds(cluster.clientRandom.below(3000)))
          }
        }
      }
      defer { workers.forEach { $0.stop() } }
      try cluster.publish(jobs(60))
      for edge in cluster.edges {
        try cluster.wait(.seconds(2))
        try cluster.stop(edge)
        cluster.start(edge)
      }
      try cluster.wait(until: "all jobs are done", within: .seconds(120)) { done.count == 60 }
    }
  }
}
