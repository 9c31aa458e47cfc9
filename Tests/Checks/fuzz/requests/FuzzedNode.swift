import API
import Access
import Admin
import Clocks
import Consumers
import Core
import DurableStreams
import Edge
import EdgeKit
import Failures
import FeatureKit
import HTTPServer
import Inspection
import Journal
import MQTT
import MQTTServer
import MQTTSessions
import Presence
import Reading
import Routing
import ShardAPI
import ConsumerGroups
import Streams
import WebSocketAPI
import Wire

@testable import Replica

/// A real edge with real shards. Only sockets, files and time are simulated.
final class FuzzedNode: EdgeHost, SocketHost, NodeServices, ShardTransport {
  static let cluster = ClusterID(7)
  static let secret = Bytes("a secret of 32 bytes for the fuzzer")

  final class Socket {
    let id: ClientSocket
    var token: PollToken?
    var input: [UInt8] = []
    var isOpen = true
    var isReading = true
    var hasFinished = false
    var requests = 0

    init(_ id: ClientSocket) { self.id = id }
  }

  private final class Shard {
    var disk = MemoryDisk()
    var replica: ShardReplica?
    var output = ReplicaOutput()
  }

  var usesLinks = false
  /// The size of the records since the last start. A short script can store much, for example with forks of forks.
  private var storedBytes = 0
  var hasStoredEnough: Bool { storedBytes > 1 << 20 }
  private(set) var lastStreamOffset = "-1"
  private(set) var instant = Instant.zero + .seconds(1)
  private(set) var wallTime = WallTime(milliseconds: 1_800_000_000_000)
  private var edge: EdgeLoop!
  private var access: AccessControl?
  private let shards = [Shard(), Shard()]
  private var timers = TimerWheel(now: .zero)
  private var sockets: [Socket] = []
  private var events: [(PollToken, SocketEvents)] = []
  private var replies: [ShardReply] = []
  private var router = ShardRouter(of: .blank, at: EdgeLoopID(0), map: .blank, seed: 1)
  private var routed = RouterOutput()
  private var counts: [ClientCount: Int] = [:]
  private var random = SeededGenerator(seed: 1)
  private var needsTurn = false

  init() { start() }

  // MARK: Starting and stopping

  private func start() {
    storedBytes = 0
    var journal = JournalSettings()
    (journal.segmentBytes, journal.firstReserveBytes, journal.largestReserveBytes) = (64 << 10, 4 << 10, 16 << 10)
    for (number, shard) in shards.enumerated() {
      var settings = ReplicaSettings(shard: ShardID(number), node: NodeID(1))
      settings.features =
        [
          ConsumerFeature.self, SessionFeature.self, GroupFeature.self,
          StreamFeature.self, inspectionFeature, presenceFeature,
        ]
      settings.cluster.retention = .init(age: .seconds(120), bytes: 1 << 20)
      settings.recentTailBytes = 2 << 10
      settings.eraseAfter = .seconds(10)
      do {
        shard.replica = try ReplicaOpener.open(
          settings, journal: journal, disk: &shard.disk, seed: 1, at: instant, into: &shard.output)
      } catch { insist(false, "shard \(number) cannot be opened: \(error)") }
    }
    var settings = EdgeSettings(
      cluster: Self.cluster, node: NodeID(1), nodeName: "node", version: "0", shardMap: ShardMap(shards.count))
    settings.access = SharedAccess(access)
    settings.reading.pageBytes = 8 << 10
    let plugins: [any Plugin] = [
      ConsumerPlugin(), FailurePlugin(), GroupPlugin(), InspectionPlugin(), PresencePlugin(),
      HTTPPlugin(HTTPSettings()), APIPlugin(), WebSocketPlugin(hasEcho: false),
      DurableStreamsPlugin(),
      MQTTPlugin(MQTTSettings()), AdminPlugin(),
    ]
    edge = EdgeLoop(
      edge: EdgeLoopID(0), settings: settings, plugins: plugins, host: self, nodeServices: self, shards: self)
    router = ShardRouter(of: edge.identity, at: edge.id, map: edge.shardMap, seed: 1)
    router.brokerConnected(NodeID(1))
    routed = RouterOutput()
    settle()
    checkShards()
  }

  func restart(inOrder: Bool) {
    stop(inOrder: inOrder)
    start()
  }

  func stop(inOrder: Bool) {
    checkShards()
    if inOrder {
      edge.closeAll()
      settle()
      for shard in shards { shard.replica!.close(at: instant, wall: wallTime, into: &shard.output) }
      wait(seconds: 1)
    }
    // A killed node tells its shards nothing. Closing the connections only frees their memory.
    for shard in shards {
      shard.replica = nil
      shard.output.removeAll()
    }
    edge.closeAll()
    edge = nil
    for socket in sockets { socket.isOpen = false }
    timers = TimerWheel(now: runningTime)
    (events, replies, counts) = ([], [], [:])
  }

  private func checkShards() {
    for shard in shards {
      let replica = shard.replica.take()!
      let failure = replica.role.failure
      shard.replica = consume replica
      insist(failure == nil, "a shard has stopped: \(failure ?? "")")
    }
  }

  func enforceAccess() {
    guard access == nil else { return }
    let rules = try! AccessFile(parsing: "anyone subscribe #\nanyone publish #\nuser root admin\n")
    access = AccessControl(AccessPolicy(rules), tokens: TokenVerifier(try! TokenKeys(secret: Self.secret)))
    restart(inOrder: true)
  }

  // MARK: Turns

  func wait(seconds: Int) {
    // Long pauses have long steps.
    let steps = min(seconds * 2, 12)
    for _ in 0..<steps {
      advance(milliseconds: seconds * 1000 / steps)
      for shard in shards {
        shard.replica!.listen(for: RunningClock.longestStep)
        shard.replica!.tick(at: instant, wall: wallTime, into: &shard.output)
      }
      settle()
    }
  }

  private func advance(milliseconds: Int) {
    instant = instant + .milliseconds(milliseconds)
    wallTime.milliseconds += Int64(milliseconds)
  }

  /// Runs turns until nothing is left to do.
  func settle() {
    for _ in 0..<100_000 {
      needsTurn = false
      advance(milliseconds: 1)
      timers.advance(to: runningTime)
      while let timer = timers.popDue() { edge.timerFired(timer) }
      for (token, event) in exchange(&events, with: []) { edge.socketReady(of: token.slot, event) }
      edge.flushRequests()
      router.tick(at: instant, into: &routed)
      for send in exchange(&routed.sends, with: []) { deliver(send.request, to: send.shard) }
      for shard in shards { finishTurn(of: shard) }
      let hasReplies = !replies.isEmpty
      for reply in exchange(&replies, with: []) { router.receive(reply, from: NodeID(1), at: instant, into: &routed) }
      for reply in exchange(&routed.replies, with: []) { edge.receive(reply) }
      edge.deliverPushes()
      edge.flushOutput()
      if !needsTurn, !hasReplies, events.isEmpty, !edge.hasRequests { return }
      if hasStoredEnough { return }
    }
    insist(false, "the node stays busy without any input")
  }

  private func finishTurn(of shard: Shard) {
    shard.replica!.endTurn(at: instant, wall: wallTime, into: &shard.output)
    while !shard.output.isEmpty {
      let output = exchange(&shard.output, with: ReplicaOutput())
      for reply in output.replies.map(\.reply) + output.notices {
        guard usesLinks, case .reply(_, let arrived) = passLink(.reply(edge: EdgeLoopID(0), reply)) else {
          replies.append(reply)
          continue
        }
        replies.append(arrived)
      }
      for batch in output.disk.batches {
        for operation in batch.operations { shard.disk.perform(operation) }
        shard.replica!.completed(batch.ticket, at: instant, into: &shard.output)
      }
      for read in output.reads {
        let result = Result { () throws(DiskError) in
          var bytes = ByteBuffer()
          try shard.disk.read(read.plan.file, at: read.plan.position, count: read.plan.length, into: &bytes)
          return CheckedRead(bytes.freeze(), of: read.plan)
        }
        shard.replica!.readCompleted(read.ticket, result, at: instant, wall: wallTime, into: &shard.output)
      }
      shard.replica!.endTurn(at: instant, wall: wallTime, into: &shard.output)
    }
  }

  func send(_ request: ShardRequest, to id: ShardID) {
    router.submit(id, request, at: instant, into: &routed)
    needsTurn = true
  }

  private func deliver(_ request: ShardRequest, to id: ShardID) {
    var request = request
    if case .publish(let batch) = request.operation { storedBytes += batch.records.count }
    if usesLinks, case .request(_, let arrived) = passLink(.request(id, request)) { request = arrived }
    let shard = shards[id.index]
    shard.replica?.receive(request, at: instant, wall: wallTime, into: &shard.output)
    needsTurn = true
  }

  private func passLink(_ message: NodeMessage) -> NodeMessage {
    do {
      return try NodeMessage(
        decoding: Bytes(try written { buffer throws(WireError) in try message.encode(into: &buffer) }))
    } catch {
      insist(false, "a message cannot be sent between nodes: \(error) in \("\(message)".prefix(300))")
      return message
    }
  }

  // MARK: Clients

  func connect(_ listener: ListenerProtocol) -> Socket {
    let socket = Socket(ClientSocket(Int32(sockets.count)))
    sockets.append(socket)
    edge.accept(socket.id, from: .unknown, speaking: listener)
    return socket
  }

  func send(_ bytes: [UInt8], on socket: Socket) {
    socket.input += bytes
    report(.readable, socket)
  }

  func toggleReading(_ socket: Socket) {
    socket.isReading.toggle()
    if socket.isReading { report(.writable, socket) }
  }

  func finish(_ socket: Socket) {
    report([.readable, .peerFinished], socket)
    (socket.hasFinished, socket.isOpen) = (true, false)
  }

  private func report(_ event: SocketEvents, _ socket: Socket) {
    if socket.isOpen, let token = socket.token { events.append((token, event)) }
  }

  // MARK: EdgeHost and SocketHost

  var runningTime: RunningInstant { RunningInstant(nanoseconds: instant.nanoseconds) }
  func readClock() -> Instant { instant }
  private subscript(id: ClientSocket) -> Socket { sockets[Int(id.rawValue)] }

  func schedule(_ timer: TimerKey, at deadline: RunningInstant) -> TimerID { timers.schedule(timer, at: deadline) }
  func cancel(_ timer: TimerID) { timers.cancel(timer) }
  func requestImmediateTurn() { needsTurn = true }
  func requestTurn(at deadline: Instant) { needsTurn = true }
  func randomNumber() -> UInt64 { random.next() }
  func residentBytes() -> Int { 0 }
  func releaseFreeMemory() {}
  func finishSending(_ socket: ClientSocket) { finish(self[socket]) }
  func unacknowledgedBytes(of socket: ClientSocket) -> Int { 0 }
  func close(_ socket: ClientSocket, discardsOutput: Bool) { self[socket].isOpen = false }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    self[socket].token = connection
    report(.writable, self[socket])
    return true
  }

  func receive(from id: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    let socket = self[id]
    guard !socket.input.isEmpty else { return socket.hasFinished ? .closed : .wouldBlock }
    let count = min(target.count, socket.input.count)
    target.copyBytes(from: socket.input[..<count])
    socket.input.removeFirst(count)
    return .bytes(count, mayHaveMore: count == target.count)
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    guard self[socket].isReading else { return .wouldBlock }
    let name = "Stream-Next-Offset: ".utf8
    for line in UnsafeRawBufferPointer(start: bytes, count: min(count, 512)).split(separator: 10)
    where line.starts(with: name) {
      lastStreamOffset = String(decoding: line.dropFirst(name.count).dropLast(), as: UTF8.self)
    }
    return .bytes(count)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    guard self[socket].isReading else { return .wouldBlock }
    for index in 0..<count { _ = send(parts[index].start, count: parts[index].count, to: socket) }
    return .bytes((0..<count).reduce(0) { $0 + parts[$1].count })
  }

  func changeClientCount(_ count: ClientCount, by change: Int) -> Int {
    counts[count, default: 0] += change
    return counts[count, default: 0]
  }

  // MARK: NodeServices

  let notReadyReason: String? = nil
  let notAliveReason: String? = nil

  func status(then: @escaping (Bytes) -> Void) { then(Bytes("{}")) }
  func metrics(then: @escaping (Bytes) -> Void) { then(Bytes()) }
  func summary(then: @escaping (NodeSummary) -> Void) {}
  func run(_ command: AdminCommand, on node: String, then: @escaping (Result<Bytes, Problem>) -> Void) {
    then(.failure(Problem(.notFound, node)))
  }
  func ask(
    tag: UInt8, _ question: Bytes, of nodes: Set<String>?, for account: AccountID,
    then: @escaping (Result<ClusterAnswers<Bytes>, Problem>) -> Void
  ) {
    then(.success(ClusterAnswers()))
  }
  func awaitMaintenance(
    within wait: TimeSpan, while isWanted: @escaping () -> Bool, then: @escaping (Result<Bytes, Problem>) -> Void
  ) {
    then(.success(Bytes()))
  }
  func warn(_ event: String, _ message: String, _ fields: KeyValuePairs<String, LogValue>) {}
  func report(_ refusal: Refusal, count: Int) {}
  func webPoster(to url: String) -> any WebPoster { preconditionFailure("the node has no plug-in that posts") }
  func database(urlFile: String) -> any Database { preconditionFailure("the node reads no database") }
  func share(_ stored: StoredAccess, restricts: Bool) {}
  var passwordGate: (any SharedPasswordGate)? { nil }
  func deliver(_ turn: PasswordGate.Turn) {}
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeLoopID) {}
}

private struct MemoryDisk: Disk {
  var files: [JournalFileName: [UInt8]] = [:]

  func list() -> [DiskFile] { files.map { DiskFile(name: $0, size: $1.count) } }

  func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {
    guard let file = files[name] else { throw DiskError(.missing, operation: "read", file: name) }
    file.dropFirst(position).prefix(count).withUnsafeBytes { buffer.append($0) }
  }

  mutating func perform(_ operation: DiskOperation) {
    switch operation {
    case .create(let name, let size): files[name] = [UInt8](repeating: 0, count: size)
    case .reserve(let name, let size): files[name]! += [UInt8](repeating: 0, count: max(0, size - files[name]!.count))
    case .write(let name, let position, let bytes):
      files[name]!.replaceSubrange(position..<position + bytes.count, with: bytes.array)
    case .truncate(let name, let size), .release(let name, let size): files[name] = Array(files[name]!.prefix(size))
    case .delete(let name): files[name] = nil
    case .replace(let name, let header, let body): files[name] = header.array + body.array
    case .sync: break
    }
  }
}
