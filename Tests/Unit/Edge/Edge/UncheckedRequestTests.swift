import Access
import Consumers
import Core
import EdgeKit
import ShardAPI
import Streams
import TestSupport
import Testing
import Webhooks

@testable import Edge

/// A protocol that checks nothing. It runs what the test gives it, once for each byte of input.
private final class TrustingProtocol: ClientProtocol {
  let profile: ClientProfile
  var status = ClientStatus()
  var request: (Client) throws -> Void = { _ in }
  var finished: (Client) -> Void = { _ in }
  var problem: Problem?

  init(_ profile: ClientProfile) { self.profile = profile }

  func status(of client: Client) -> ClientStatus { status }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    for _ in 0..<input.byteCount {
      do { try request(client) } catch { problem = error as? Problem }
    }
    return input.byteCount
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    finished(client)
  }
}

private struct TrustingPlugin: Plugin {
  static let listener = ListenerProtocol(
    "Trusting", option: "trusting", tlsOption: "trusting-tls", applicationProtocols: [])
  let traits: ClientTraits

  func install(in registry: Registry) {
    let session = registry.add(TrustingProtocol(ClientProfile(registry.transport("trusting"), traits: traits)))
    registry.listeners[Self.listener] = Registry.Listener(makeSession: { session })
  }
}

/// A request whose feature has forgotten to say who may send it.
private struct SilentRequest: FeatureValue {
  static let feature = FeatureTag(200)
  static let blanks = [SilentRequest()]

  func coded(by c: Coder) -> Self { self }
}

private struct TrustingNode {
  let harness: EdgeHarness
  let session: TrustingProtocol
  let client: TestClient

  init(_ rules: String = "anyone publish #", traits: ClientTraits = []) throws {
    let control = try AccessFixture.control(rules)
    harness = try EdgeHarness(shards: 1) {
      $0.access = SharedAccess(control)
      $0.morePlugins = [TrustingPlugin(traits: traits)]
    }
    session = harness.edge.registry.service()
    client = try harness.connect(speaking: TrustingPlugin.listener)
  }

  /// The topic and the sender of each stored message, apart from the events of the node.
  var stored: [String] {
    let all = harness.shards[0].log.flatMap { entry in
      entry.withUnsafeBytes { bytes in
        RecordSequence(trusting: bytes).map { Bytes(copying: $0.topic).text + Bytes(copying: $0.sender).text }
      }
    }
    return all.filter { $0 != AccessEvent.topic && $0 != AccessEvent.clientsTopic }
  }

  /// Returns why the request was refused.
  func run(_ request: @escaping (Client) throws -> Void) -> Problem.Kind? {
    session.request = request
    client.send("x")
    harness.settle()
    return session.problem.take()?.kind
  }

  /// Returns why the edge did not send the request.
  func ask(_ request: some FeatureValue, as user: String? = nil) -> Problem.Kind? {
    run { [session] client in
      if let user { try client.signIn(as: user) }
      client.ask(ShardID(0), .feature(FeatureRequest(request, .forClient))) { (result: Result<ShardReply, Problem>) in
        if case .failure(let problem) = result { session.problem = problem }
      }
    }
  }

  /// The numbers are sizes.
  func publish(
    to topic: String = "a", type: String = "", contentType: Int = 0, key: Int = 0, properties: Int = 0,
    payload: Int = 1,
    change: @escaping (inout NewMessage) -> Void = { _ in }
  ) -> Problem.Kind? {
    run { client in
      let topic = Bytes(topic)
      let type = Bytes(type)
      let filler = Bytes(String(repeating: "x", count: max(contentType, key, properties, payload)))
      let bytes = filler.bytes
      var message = NewMessage(
        topic: topic.bytes, type: type.bytes, contentType: bytes.extracting(0..<contentType),
        key: bytes.extracting(0..<key),
        properties: bytes.extracting(0..<properties), payload: bytes.extracting(0..<payload))
      change(&message)
      try client.publish(&message)
    }
  }
}

@Suite("The edge checks what a plug-in passes on unchecked")
struct UncheckedRequestTests {
  @Test("A message needs a permission, also within an admitted request")
  func grant() throws {
    let node = try TrustingNode("anyone publish a, subscribe b")
    #expect(node.publish(to: "b") == .unauthorized)
    let admitted = node.run { client in
      try client.admitRequest { () throws(Problem) in _ = try client.publish(Bytes(), to: Bytes("b")) }
    }
    #expect(admitted == .unauthorized)
    #expect(node.publish(to: "a") == nil)
    #expect(node.stored == ["a"])
  }

  @Test("Invalid topics, and the topics and event types of the node, are refused")
  func names() throws {
    let node = try TrustingNode("anyone manage #")
    for topic in ["", "a/+", "#", "a\nb", String(repeating: "a", count: 70_000)] {
      #expect(node.publish(to: topic) == .badRequest)
    }
    #expect(node.publish(to: "$SYS/a") == .forbidden)
    for type in ["a\nb", "tidings.gap", "tidings.interrupted"] { #expect(node.publish(type: type) == .badRequest) }
    #expect(node.stored.isEmpty)
  }

  @Test("No part of a message can be too large")
  func sizes() throws {
    let node = try TrustingNode()
    let limit = node.harness.edge.clusterSettings.maximumMessage
    #expect(node.publish(payload: limit + 1) == .contentTooLarge)
    #expect(node.publish(type: String(repeating: "x", count: RequestLimits.typeLength + 1)) == .badRequest)
    #expect(node.publish(contentType: RequestLimits.contentTypeLength + 1) == .badRequest)
    #expect(node.publish(key: RequestLimits.keyLength + 1) == .badRequest)
    #expect(node.publish(properties: 1 << 16) == .badRequest)
    #expect(node.publish(payload: limit) == nil)
    #expect(node.stored == ["a"])
  }

  @Test("A plug-in cannot choose the sender")
  func sender() throws {
    let node = try TrustingNode()
    let refusal = node.publish { $0.draft.sender = Bytes("root") }
    #expect(refusal == nil)
    #expect(node.stored == ["a"])
  }

  @Test("An admitted request is bounded, and nothing else passes a limit that is used up")
  func limits() throws {
    let node = try TrustingNode("anyone publish a, writes 10kB/day")
    let endless = node.run { client in
      try client.admitRequest { () throws(Problem) in
        for _ in 0...RequestLimits.admittedMessages { _ = try client.publish(Bytes(), to: Bytes("a")) }
      }
    }
    let next = node.run { try $0.admitRequest {} }
    let continued = node.publish { $0.continuesRequest = true }
    #expect([endless, next, continued] == [.tooManyRequests, .tooManyRequests, .tooManyRequests])
    #expect(node.stored.count == RequestLimits.admittedMessages)
  }

  @Test("If messages wait for the rate, the edge pauses the input and continues it")
  func waiting() throws {
    let node = try TrustingNode("anyone publish a, messages 10/s", traits: .waitsForRate)
    for _ in 0..<40 { #expect(node.publish() == nil) }
    #expect(node.stored.count < 30)
    for _ in 0..<5 { node.harness.advance(by: .seconds(1)) }
    #expect(node.stored.count == 40)
  }

  @Test("Every way to read needs its permission, and a request to a shard cannot carry messages")
  func requests() throws {
    let node = try TrustingNode()
    let read = ReadRequest(filters: [try Filter("a")], start: .after(.zero), maximumBytes: 4096)
    var refusals: [Problem.Kind] = []
    func note<Value>(_ result: Result<Value, Problem>) {
      if case .failure(let problem) = result { refusals.append(problem.kind) }
    }
    _ = node.run { client in
      client.read(.end(read.filters), from: ShardID(0), then: note)
      client.readAsAdministrator(.end(read.filters), from: ShardID(0), then: note)
      client.ask(ShardID(0), .read(read), then: note)
      client.ask(ShardID(0), .publish(PublishBatch()), then: note)
    }
    #expect(refusals == [.unauthorized, .unauthorized, .internalError, .internalError])
  }

  @Test("Not even an administrator can send a request that does not say who may")
  func silentRequest() throws {
    #expect(try TrustingNode("user ann admin").ask(SilentRequest(), as: "ann") == .internalError)
  }

  @Test("A request to a feature needs the access that it declares")
  func requiredAccess() throws {
    let node = try TrustingNode("anyone subscribe a")
    func open(_ user: String, _ filter: String) throws -> ConsumerOperation {
      .open(
        name: "user:\(user)\0c", filters: [try Filter(filter)],
        cursor: Cursor(cluster: EdgeHarness.cluster, positions: []))
    }
    #expect(node.ask(WebhookOperation.list) == .unauthorized)
    #expect(node.ask(StreamLookup(try Topic("b"))) == .unauthorized)
    #expect(node.ask(try open("ann", "a")) == .unauthorized)
    #expect(node.ask(try open("bob", "a"), as: "ann") == .forbidden)
    #expect(node.ask(try open("ann", "b")) == .forbidden)
    #expect(node.harness.shards[0].cursor(ofConsumer: "user:ann\0c") == nil)
    #expect(node.ask(try open("ann", "a")) == nil)
    #expect(node.harness.shards[0].cursor(ofConsumer: "user:ann\0c") != nil)
  }

  @Test(
    "A client that loses what it needs is disconnected, even if its protocol claims to be the node",
    arguments: [false, true])
  func needs(asFilter: Bool) throws {
    let node = try TrustingNode("anyone subscribe a", traits: .isOfNode)
    node.session.status = ClientStatus(needs: asFilter ? nil : .subscribe(Bytes("a")))
    node.session.status.filter = asFilter ? try Filter("a") : nil
    for (rules, connections) in [("anyone subscribe #", 1), ("anyone subscribe b", 0)] {
      node.harness.edge.setAccess(try AccessFixture.control(rules))
      for _ in 0..<15 { node.harness.advance(by: .seconds(1)) }
      #expect(node.harness.edge.connectionCount == connections)
    }
  }

  @Test("A request that repeats the headers of a publish has its topic checked")
  func repeatedHeaders() throws {
    let harness = try EdgeHarness()
    let requests = ["a", "a/%23", "a/%23", "a%0Ab", "b"].map { post("/v1/topics/\($0)", "x") }
    let client = try harness.connect(sending: requests.joined())
    #expect(client.responses().map(\.status) == [200, 400, 400, 400, 200])
  }

  @Test("What a protocol does with the result of a publish counts for the time of the turn")
  func results() throws {
    let node = try TrustingNode()
    var mustYield = false
    node.session.finished = { [loop = node.harness.loop] client in
      loop.timeOfWork = .milliseconds(5)
      mustYield = client.yieldTurn()
    }
    _ = node.run { _ = try $0.publish(Bytes(), to: Bytes("a")) }
    #expect(mustYield)
  }

  @Test(
    "A service cannot read without a client",
    .enabled(if: isStartedByTestsRun, "It must run apart from other tests. Run: Tests/run unit"))
  func serviceInChildProcess() async {
    await #expect(processExitsWith: .failure) {
      let harness = try EdgeHarness()
      let read = ReadRequest(filters: [try Filter("a")], start: .after(.zero), maximumBytes: 4096)
      harness.edge.ask(ShardID(0), .none, .read(read), paidBy: .node)
    }
  }
}
