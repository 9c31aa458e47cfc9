internal import Core
internal import Hosting

/// How fast and how reliable the network between the nodes is.
struct NetworkConditions {
  /// Lost packets per 10,000. TCP sends them again, which takes time.
  var loss = 0
  /// Duplicated datagrams per 10,000.
  var duplication = 0
  /// Packets that take up to 100 times as long, per 10,000.
  var stragglers = 0
  var delayMicroseconds = 300
  var jitterMicroseconds = 500

  func delay(_ random: inout SeededGenerator) -> TimeSpan {
    var microseconds = delayMicroseconds + random.below(jitterMicroseconds + 1)
    if stragglers > 0, random.below(10_000) < stragglers { microseconds *= 1 + random.below(100) }
    return TimeSpan(nanoseconds: Int64(microseconds) * 1000)
  }
}

/// Which machines can reach each other.
struct SimulatedNetwork {
  struct Way: Hashable {
    let from: Int
    let to: Int
  }

  var conditions = NetworkConditions()
  /// Partitions can overlap: a direction opens when all of them have ended.
  var partitions: [(number: Int, ways: Set<Way>)] = []

  func isBlocked(_ from: SimulatedMachine, _ to: SimulatedMachine) -> Bool {
    partitions.contains { $0.ways.contains(Way(from: from.index, to: to.index)) }
  }
}

final class SimulatedListener: Listener, Watchable, @unchecked Sendable {
  let descriptor: FileDescriptor
  let boundAddress: SocketAddress
  private let process: SimulatedProcess
  private var watcher: Watcher?
  private var backlog: [SimulatedSocket] = []

  init(at address: SocketAddress, in process: SimulatedProcess) {
    descriptor = FileDescriptor(process.cluster.nextDescriptor())
    boundAddress = address
    self.process = process
    process.sockets[descriptor.rawValue] = self
  }

  func add(_ socket: SimulatedSocket) {
    socket.adopt(by: process)
    backlog.append(socket)
    watcher?.report(.readable)
  }

  func accept() -> AcceptResult {
    guard !backlog.isEmpty else { return .wouldBlock }
    let socket = backlog.removeFirst()
    return .connection(socket.descriptor, socket.peerAddress)
  }

  func watch(by watcher: Watcher?) {
    self.watcher = watcher
    if !backlog.isEmpty { watcher?.report(.readable) }
  }

  func close() {
    for socket in exchange(&backlog, with: []) { socket.close(discardsOutput: true) }
    process.listeners.removeAll { $0 === self }
    process.sockets[descriptor.rawValue] = nil
  }

  func processEnded() {
    watcher = nil
    backlog = []
  }

  // Descriptors never run out, so no reserve is necessary.
  func openReserve() -> FileDescriptor? { nil }
  func close(_ descriptor: FileDescriptor) { close() }
  func reject(_ connection: FileDescriptor, sending response: [UInt8]) {
    preconditionFailure("every connection can be accepted")
  }
}

/// Datagrams can be lost, duplicated, delayed and overtaken.
final class SimulatedDatagramSocket: DatagramSocket, Watchable, @unchecked Sendable {
  private static let capacity = 200

  let descriptor: FileDescriptor
  private let address: SocketAddress
  private let process: SimulatedProcess
  private var watcher: Watcher?
  private var arrived: [(bytes: Bytes, sender: SocketAddress)] = []

  init(at address: SocketAddress, in process: SimulatedProcess) {
    descriptor = FileDescriptor(process.cluster.nextDescriptor())
    self.address = address
    self.process = process
    process.sockets[descriptor.rawValue] = self
  }

  func receive(into buffer: UnsafeMutableRawBufferPointer) -> DatagramResult {
    guard !arrived.isEmpty else { return .wouldBlock }
    let (bytes, sender) = arrived.removeFirst()
    bytes.withUnsafeBytes { buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0.prefix(buffer.count))) }
    watch(by: watcher)
    return .datagram(min(bytes.count, buffer.count), from: sender)
  }

  func send(_ start: UnsafeRawPointer, count: Int, to target: SocketAddress) {
    let cluster = process.cluster
    guard process.isAlive, let machine = cluster.machine(at: target) else { return }
    let bytes = Bytes(copying: UnsafeRawBufferPointer(start: start, count: count))
    process.computer.sent.gossipBytes += count
    let conditions = cluster.network.conditions
    let copies =
      cluster.random.below(10_000) < conditions.loss ? 0 : cluster.random.below(10_000) < conditions.duplication ? 2 : 1
    let distance = process.computer.distance + machine.distance
    for _ in 0..<copies {
      cluster.after(conditions.delay(&cluster.random) + distance) { [sender = address, from = process.computer] in
        guard !cluster.network.isBlocked(from, machine), let socket = machine.process?.datagrams,
          socket.arrived.count < Self.capacity
        else { return }
        socket.arrived.append((bytes, sender))
        socket.watcher?.report(.readable)
      }
    }
  }

  func watch(by watcher: Watcher?) {
    self.watcher = watcher
    if !arrived.isEmpty { watcher?.report(.readable) }
  }

  func close() {
    process.datagrams = nil
    process.sockets[descriptor.rawValue] = nil
  }

  func processEnded() { watcher = nil }
}
