import API
import Access
import Admin
import Consumers
import Core
import DurableStreams
import EdgeKit
import Failures
import Glibc
import HTTPServer
import Inspection
import Presence
import Redis
import ShardAPI
import ConsumerGroups
import Testing
import WebSocketAPI

@testable import Edge
@testable import Hosting
@testable import Linux
@testable import MQTTServer

/// An edge event loop with a simulated clock, model shards behind it, and socket pairs as its clients.
final class EdgeHarness {
  /// It is an object of its own, because the edge still sends while `deinit` closes the connections.
  final class Outbox: ShardTransport {
    /// Requests that have not been delivered to the shards yet.
    fileprivate var requests: [(ShardID, ShardRequest)] = []
    var unansweredBytes = 0

    func send(_ request: ShardRequest, to shard: ShardID) { requests.append((shard, request)) }
  }

  static let cluster = ClusterID(0x0123_4567_89ab)
  static let node = NodeID(0xfeed)

  @dynamicMemberLookup struct Settings {
    var edge: EdgeSettings
    var http = HTTPSettings()
    var mqtt = MQTTSettings()
    var diagnostics = false
    var morePlugins: [any Plugin] = []

    subscript<Value>(dynamicMember path: WritableKeyPath<EdgeSettings, Value>) -> Value {
      get { edge[keyPath: path] }
      set { edge[keyPath: path] = newValue }
    }
  }

  let loop: FakeLoop
  private(set) var shards: [ModelShard]
  let pages = FakeNodeServices()
  private(set) var edge: EdgeLoop!
  let outbox = Outbox()
  private var clients: [TestClient] = []
  /// If nil, all messages arrive immediately. Otherwise replies are delayed at random, but stay in order for each
  /// shard.
  var delays: SeededGenerator?
  /// How far the clock advances while the shards handle requests.
  var commitTime = TimeSpan.zero
  /// Runs when a shard has handled a request, before the edge gets the reply.
  var afterRequest: ((ShardRequest) -> Void)?
  /// The number of turns in the last `settle`.
  private(set) var turns = 0

  init(shards count: Int = 4, number: Int = 0, _ change: (inout Settings) -> Void = { _ in }) throws {
    SystemCalls.ignoreBrokenPipe()
    loop = try FakeLoop()
    shards = (0..<count).map { ModelShard(ShardID($0)) }
    var settings = Settings(
      edge: EdgeSettings(
        cluster: Self.cluster, node: Self.node, nodeName: "test", version: "0.0.0", shardMap: ShardMap(count)))
    settings.edge.heartbeat = .seconds(15)
    change(&settings)
    let plugins: [any Plugin] = [
      ConsumerPlugin(), FailurePlugin(), GroupPlugin(), InspectionPlugin(), PresencePlugin(),
      HTTPPlugin(settings.http), APIPlugin(), WebSocketPlugin(hasEcho: settings.diagnostics),
      DurableStreamsPlugin(),
      MQTTPlugin(settings.mqtt), RedisPlugin(prefix: ""), AdminPlugin(), LinePlugin(),
    ]
    edge = EdgeLoop(
      edge: EdgeLoopID(UInt32(number)), settings: settings.edge, plugins: plugins + settings.morePlugins, host: loop,
      nodeServices: pages, shards: outbox)
    pages.edge = edge
  }

  deinit {
    edge.closeAll()
    for client in clients { client.close() }
  }

  var mqtt: MQTTService { edge.registry.service() }
  var presence: PresenceService { edge.registry.service() }
  var groups: GroupService { edge.registry.service() }

  // MARK: Clients

  /// Connects a client. `buffer` limits the size of the kernel's send buffer.
  func connect(
    buffer: Int? = nil, from host: String = "192.0.2.1", speaking listener: ListenerProtocol = .http,
    hasProxyHeader: Bool = false
  ) throws -> TestClient {
    let client = try TestClient(buffer: buffer)
    clients.append(client)
    edge.accept(
      ClientSocket(client.serverEnd.rawValue), from: RemoteAddress(host: host, port: 4000) ?? .unknown,
      speaking: listener, hasProxyHeader: hasProxyHeader)
    return client
  }

  func connectMQTT() throws -> TestClient { try connect(speaking: ListenerProtocol.mqtt) }

  /// Connects a client, sends `text`, and runs until the edge is idle.
  func connect(sending text: String, buffer: Int? = nil) throws -> TestClient {
    let client = try connect(buffer: buffer)
    client.send(text)
    settle()
    return client
  }

  // MARK: Turns

  /// Runs one turn, in the same order as a node's event loop. Returns false if the edge is idle.
  @discardableResult func turn() -> Bool {
    var happened = loop.consumeWake()
    if loop.events(ready: { edge.socketReady(of: $0.slot, $1) }, expired: { edge.timerFired($0) }) { happened = true }
    if deliverReplies() { happened = true }
    if pages.deliverTurns() { happened = true }
    var exchanges = 0
    repeat {
      edge.flushRequests()
      if deliverRequests() { happened = true }
      if delays == nil, deliverReplies() { happened = true }
      exchanges += 1
    } while edge.hasRequests && exchanges < 8
    edge.flushOutput()
    if deliverRequests() { happened = true }
    for client in clients where !client.isStalled && client.receive() { happened = true }
    return happened || shards.contains { !$0.outbox.isEmpty }
  }

  /// Runs turns until the edge is idle. Records an issue if it never becomes idle.
  func settle(most: Int = 20_000, sourceLocation: SourceLocation = #_sourceLocation) {
    turns = 0
    while turn() {
      turns += 1
      guard turns < most else {
        Issue.record("the edge does not become idle", sourceLocation: sourceLocation)
        return
      }
    }
  }

  /// Advances the clock in steps of at most one second.
  func advance(by span: TimeSpan) {
    var left = span
    while left > .zero {
      let step = min(left, .seconds(1))
      loop.move(by: step)
      left = TimeSpan(nanoseconds: left.nanoseconds - step.nanoseconds)
      for shard in shards { shard.tick() }
      settle()
    }
  }

  private func deliverRequests() -> Bool {
    guard !outbox.requests.isEmpty else { return false }
    let carried = outbox.requests
    outbox.requests.removeAll()
    for (shard, request) in carried {
      shards[shard.index].receive(request, at: loop.wallTime)
      afterRequest?(request)
    }
    if commitTime > .zero { loop.move(by: commitTime) }
    return true
  }

  private func deliverReplies() -> Bool {
    var delivered = false
    for shard in shards {
      while !shard.outbox.isEmpty {
        if delays != nil, delays!.below(3) == 0 { break }
        guard let reply = shard.nextReply() else { break }
        edge.receive(reply)
        delivered = true
      }
    }
    edge.deliverPushes()
    return delivered
  }

  /// With `losingReplies`, the feed has not reached the split, as after a failure of the leader.
  func split(_ parent: ModelShard, by test: ShardMap.Test = .hash(together: []), losingReplies: Bool = false) throws {
    _ = deliverRequests()
    let entry = PublishBatch()
    RecordDraft().encode(topic: "$split", payload: [], into: &entry.records)
    entry.entries.append(PublishEntry(ticket: Ticket.none, length: entry.records.count, wantsAnswer: false))
    parent.publish(entry, at: loop.wallTime)
    parent.tick()
    while !losingReplies, let reply = parent.nextReply() { edge.receive(reply) }
    let map = try edge.shardMap.adding(ShardMap.Split(parent.id, by: test, at: parent.committed))
    shards.append(parent.split(by: map))
    edge.prepareForSplit(of: parent.id, at: parent.committed)
    edge.adopt(map)
  }

  // MARK: Publishing directly to a shard, like clients of other nodes

  func shard(of topic: String) -> ModelShard {
    shards[edge.shard(of: Bytes(topic)).index]
  }

  @discardableResult
  func publish(
    _ topic: String, _ payload: String, type: String = "", retain: Bool = false, stored: Bool = true,
    settling: Bool = true
  ) -> Position {
    let batch = PublishBatch()
    var draft = RecordDraft()
    draft.flags = retain ? [.text, .retain] : stored ? .text : [.text, .unstored]
    batch.isUnstored = !stored
    draft.encode(topic: topic, type: type, payload: Array(payload.utf8), into: &batch.records)
    batch.entries.append(PublishEntry(ticket: Ticket.none, length: batch.records.count, wantsAnswer: false))
    let shard = shard(of: topic)
    shard.publish(batch, at: loop.wallTime)
    if settling { settle() }
    return Position(shard.id, shard.committed)
  }

  func cursor(_ positions: [Position]) -> String {
    Cursor(cluster: EdgeHarness.cluster, positions: positions).description
  }

  /// The cursor after all published messages.
  var end: String { cursor(shards.map { Position($0.id, $0.committed) }) }

  /// Returns a topic in the given shard.
  func topic(in shard: Int, _ prefix: String = "t") -> String {
    var number = 0
    while self.shard(of: "\(prefix)\(number)").id.index != shard { number += 1 }
    return "\(prefix)\(number)"
  }
}

/// Records the requests to the node, and responds to them.
final class FakeNodeServices: NodeServices {
  weak var edge: EdgeLoop?
  var notReadyReason: String?
  var notAliveReason: String?
  private var waiting: [(Bytes) -> Void] = []

  func status(then: @escaping (Bytes) -> Void) { waiting.append(then) }
  func metrics(then: @escaping (Bytes) -> Void) { waiting.append(then) }
  func awaitMaintenance(
    within wait: TimeSpan, while isWanted: @escaping () -> Bool, then: @escaping (Result<Bytes, Problem>) -> Void
  ) {
    waiting.append { then(.success($0)) }
  }
  func ask(
    tag: UInt8, _ question: Bytes, of nodes: Set<String>?, for account: AccountID,
    then: @escaping (Result<ClusterAnswers<Bytes>, Problem>) -> Void
  ) {
    edge?.answer(tag: tag, question) { answer in
      var answers = ClusterAnswers<Bytes>()
      if let answer { answers.all = [("node", answer)] } else { answers.addMissing("node") }
      then(.success(answers))
    }
  }
  func share(_ stored: StoredAccess, restricts: Bool) { edge?.setStoredAccess(stored, restricts: restricts) }
  func warn(_ event: String, _ message: String, _ fields: KeyValuePairs<String, LogValue>) {}
  func webPoster(to url: String) -> any WebPoster { preconditionFailure("the harness has no plug-in that posts") }
  func database(urlFile: String) -> any Database { preconditionFailure("the harness reads no database") }

  /// The number of requests for `$SYS` values.
  private(set) var sysTopicRequests = 0
  func summary(then: @escaping (NodeSummary) -> Void) { sysTopicRequests += 1 }

  private(set) var adminCommands: [String] = []
  var adminResult = Result<Bytes, Problem>.success(Bytes("{}"))

  func run(_ command: AdminCommand, on node: String, then: @escaping (Result<Bytes, Problem>) -> Void) {
    adminCommands.append("\(command) \(node)")
    then(adminResult)
  }

  private(set) var passwordChecks: [(check: CredentialCheck, number: UInt32)] = []
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeLoopID) {
    passwordChecks.append((credentials, number))
  }

  private final class Gate: SharedPasswordGate {
    let key = Bytes("the key of the gate")
    lazy var value = PasswordGate()
    func update<Result: Sendable>(_ change: (inout PasswordGate) -> Result) -> Result { change(&value) }
  }

  let passwordGate: (any SharedPasswordGate)? = Gate()
  private var turns: [PasswordGate.Turn] = []
  func deliver(_ turn: PasswordGate.Turn) { turns.append(turn) }

  /// Returns whether there were any.
  func deliverTurns() -> Bool {
    let due = exchange(&turns, with: [])
    for turn in due { edge?.beginTurn(turn) }
    return !due.isEmpty
  }

  func checkPasswords() {
    // Each result can start the next check.
    while !passwordChecks.isEmpty {
      let (check, number) = passwordChecks.removeFirst()
      guard case .password(let password) = check else { preconditionFailure("this check is for an application") }
      edge?.credentialsChecked(
        number, password.run() ? .accepted(Identity(user: password.user), validFor: nil) : .refused(PasswordCheck.wrong)
      )
    }
  }

  /// Checks the oldest password, while questions to the application can be waiting.
  func checkPassword() {
    let index = passwordChecks.firstIndex { if case .password = $0.check { true } else { false } }
    guard let index, case (.password(let password), let number) = passwordChecks.remove(at: index) else {
      preconditionFailure("no password is waiting")
    }
    edge?.credentialsChecked(
      number, password.run() ? .accepted(Identity(user: password.user), validFor: nil) : .refused(PasswordCheck.wrong))
  }

  /// The questions to the operator's application that have no answer yet, as the application would receive them.
  var questions: [String] {
    passwordChecks.compactMap { check, _ in
      if case .application(let credentials) = check { ApplicationQuestion.body(for: credentials)?.text } else { nil }
    }
  }

  /// The application answers the oldest question.
  func answer(_ status: Int, _ body: String = "", maximumAge: TimeSpan? = nil, at now: WallTime) {
    guard case (.application(let credentials), let number)? = passwordChecks.first else {
      preconditionFailure("there is no question")
    }
    passwordChecks.removeFirst()
    edge?.credentialsChecked(
      number,
      ApplicationQuestion.result(status: status, body: Bytes(body), maximumAge: maximumAge, to: credentials, at: now))
  }

  private(set) var loggedRefusals: [(last: Refusal, count: Int)] = []
  func report(_ refusal: Refusal, count: Int) { loggedRefusals.append((refusal, count)) }

  func respondToAll(_ text: String) { for then in exchange(&waiting, with: []) { then(Bytes(text)) } }
}

extension EdgeReport {
  subscript(transport: String) -> TransportReport? { transports.first { $0.name == transport } }
}
