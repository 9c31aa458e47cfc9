internal import Core
internal import Hosting

/// A client of the simulated cluster, as its connection sees it.
protocol SimulatedClient: AnyObject {
  /// The name in log lines, such as `subscriber 3`.
  var description: String { get }
  /// The client does not read before this time.
  var stalledUntil: Instant { get }
  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError)
  /// The connection has ended: the node closed it, or it broke.
  func connectionEnded(_ cluster: SimulatedCluster) throws(CheckError)
}

/// One end of a TCP connection, at a node or at a client. Bytes arrive in order and in pieces. A partition holds them
/// back.
final class SimulatedSocket: Watchable {
  private enum Packet {
    case open(SocketAddress)
    case accepted
    case bytes(Bytes)
    case end
    case reset
  }

  private static let retransmission = TimeSpan.milliseconds(200)

  let descriptor: FileDescriptor
  let peerAddress: SocketAddress
  /// Nil at a client.
  let machine: SimulatedMachine?
  private unowned let cluster: SimulatedCluster
  private var peer: SimulatedSocket?
  private var client: (any SimulatedClient)?
  /// Set if the client speaks HTTP/2.
  fileprivate var translator: HTTP2Translator?
  fileprivate var hasSent = false
  private(set) weak var process: SimulatedProcess?
  private var watcher: Watcher?
  private(set) var isOpen = true
  private(set) var isConnected = false
  private(set) var isReset = false
  private var hasPeerFinished = false
  /// The other end learns nothing about this one, for example because the power has failed.
  private var isSilent = false

  /// The packets on their way to this end, and how many of them wait for a partition to end.
  private var packets = Queue<Packet>()
  private var heldCount = 0
  private var lastArrival = Instant.zero
  private var input = ByteBuffer()
  private var isReadScheduled = false
  /// What was sent to this end and not read yet, and its limit.
  private var unreadBytes = 0
  var capacity = Int.max
  private var isPeerBlocked = false
  /// At the end of a link that answers.
  private var copyCheck: CopyCheck?

  private init(on machine: SimulatedMachine?, to peerAddress: SocketAddress, _ cluster: SimulatedCluster) {
    descriptor = FileDescriptor(cluster.nextDescriptor())
    self.machine = machine
    self.peerAddress = peerAddress
    self.cluster = cluster
  }

  /// Connects a node or a client. An address without a machine never answers.
  static func connect(
    from process: SimulatedProcess?, _ client: (any SimulatedClient)?, to address: SocketAddress,
    _ cluster: SimulatedCluster
  ) -> SimulatedSocket {
    let near = SimulatedSocket(on: process?.computer, to: address, cluster)
    near.client = client
    if let process { near.adopt(by: process) }
    guard let target = cluster.machine(at: address) else { return near }
    let far = SimulatedSocket(on: target, to: process?.computer.address ?? .v4(127, 0, 0, 1, port: 50_000), cluster)
    near.peer = far
    far.peer = near
    far.isConnected = true
    near.capacity = (client == nil ? [4000, 64 << 10, 1 << 20] : [600, 4000, 64 << 10])[cluster.random.below(3)]
    // TCP widens its window on a long path.
    if near.distance > .zero { near.capacity = 64 << 10 }
    if near.isLink { far.copyCheck = CopyCheck() }
    if client == nil { far.capacity = near.capacity }
    near.transmit(.open(address))
    return near
  }

  func adopt(by process: SimulatedProcess) {
    self.process = process
    process.sockets[descriptor.rawValue] = self
  }

  // MARK: Sending

  var unacknowledgedBytes: Int { peer?.unreadBytes ?? 0 }

  /// Returns how many bytes fit, or nil if the connection is broken.
  func send(_ bytes: UnsafeRawBufferPointer) -> Int? {
    guard isOpen, !isReset, let peer else { return nil }
    let length = min(bytes.count, peer.capacity - peer.unreadBytes)
    if length < bytes.count { peer.isPeerBlocked = true }
    peer.unreadBytes += length
    if peer.machine != nil { machine?.sent.linkBytes += length }
    do { try copyCheck?.add(UnsafeRawBufferPointer(rebasing: bytes[..<length])) } catch {
      cluster.fail("on the link from \(machine?.name ?? "") to \(peer.machine?.name ?? ""): \(error)")
    }
    if length > 0 { transmit(.bytes(Bytes(copying: UnsafeRawBufferPointer(rebasing: bytes[..<length])))) }
    return length
  }

  func finishSending() { transmit(.end) }

  /// As in Linux, a socket that is closed with unread input is reset: the peer then loses what it has not read.
  func close(discardsOutput: Bool = false) {
    guard isOpen else { return }
    transmit(discardsOutput || (client == nil && !input.isEmpty) ? .reset : .end)
    // A node that waits for room sends nothing that could be refused, except for the probes of its kernel.
    if client != nil, !isSilent, isPeerBlocked, let peer { cluster.after(.seconds(1)) { peer.receive(.reset) } }
    process?.sockets[descriptor.rawValue] = nil
    isOpen = false
    watcher = nil
    client = nil
    // Neither end needs the other any longer.
    if let other = peer, !other.isOpen {
      peer = nil
      other.peer = nil
    }
  }

  /// This end disappears without a word. The other one learns of it after `delay`, or when it sends something to a
  /// machine that runs again.
  func vanish(noticedAfter delay: TimeSpan?) {
    guard isOpen else { return }
    isSilent = true
    if let delay, let peer { cluster.after(delay) { peer.receive(.reset) } }
    close()
  }

  func processEnded() {
    process = nil
    watcher = nil
    guard machine?.hasPower == false else { return close(discardsOutput: cluster.random.below(2) == 0) }
    // A client has heartbeats. A node has its own.
    vanish(noticedAfter: peer?.machine == nil ? .milliseconds(1000 + cluster.random.below(5000)) : nil)
  }

  /// Something on the way, such as a firewall, resets the connection.
  func cut() {
    for end in [self, peer] { cluster.after(.milliseconds(cluster.random.below(500))) { end?.receive(.reset) } }
  }

  var isLink: Bool { machine != nil && peer?.machine != nil }

  private var distance: TimeSpan {
    guard let machine, let other = peer?.machine else { return .zero }
    return machine.distance + other.distance
  }

  private func transmit(_ packet: Packet) {
    guard let peer, !isSilent, process?.isAlive ?? true else { return }
    var delay = TimeSpan(nanoseconds: Int64(100 + cluster.random.below(10_000)) * 1000)
    if isLink {
      delay = cluster.network.conditions.delay(&cluster.random) + distance
      if cluster.random.below(10_000) < cluster.network.conditions.loss / 10 { delay = delay + Self.retransmission }
    }
    peer.packets.append(packet)
    peer.lastArrival = max(peer.lastArrival, cluster.now + delay)
    if isLink, case .bytes(let bytes) = packet,
      let rate = machine?.linkBytesPerSecond ?? peer.machine?.linkBytesPerSecond
    {
      peer.lastArrival = peer.lastArrival + .microseconds(1_000_000 * bytes.count / rate)
    }
    cluster.at(peer.lastArrival) {
      peer.heldCount += 1
      if peer.heldCount == 1 { peer.deliver(from: self) }
    }
  }

  // MARK: Receiving

  private func deliver(from sender: SimulatedSocket) {
    if sender.isSilent {
      packets = Queue()
      heldCount = 0
    }
    guard heldCount > 0 else { return }
    if let machine, !machine.hasPower || sender.machine.map({ cluster.network.isBlocked($0, machine) }) == true {
      return cluster.after(Self.retransmission) { self.deliver(from: sender) }
    }
    for _ in 0..<exchange(&heldCount, with: 0) where !packets.isEmpty { receive(packets.removeFirst()) }
  }

  private func receive(_ packet: Packet) {
    guard isOpen else {
      guard case .bytes = packet, machine != nil || !isSilent else { return }
      isSilent = false
      return transmit(.reset)
    }
    switch packet {
    case .open(let address):
      let listeners = machine?.process?.listeners.filter { $0.boundAddress == address } ?? []
      guard !listeners.isEmpty else { return close(discardsOutput: true) }
      listeners[cluster.random.below(listeners.count)].add(self)
      return transmit(.accepted)
    case .accepted: isConnected = true
    case .bytes(let bytes): if !isReset { input.append(bytes) }
    case .end: hasPeerFinished = true
    case .reset:
      isReset = true
      input.removeAll()
    }
    if client == nil { watch(by: watcher) } else { scheduleRead(after: .zero) }
  }

  func watch(by watcher: Watcher?) {
    self.watcher = watcher
    var state: Readiness = isConnected && peer?.isPeerBlocked != true ? .writable : []
    if !input.isEmpty { state.insert(.readable) }
    if hasPeerFinished { state.formUnion([.readable, .peerFinished]) }
    if isReset { state.formUnion([.readable, .writable, .peerFinished, .error, .hangup]) }
    if !state.isEmpty { watcher?.report(state) }
  }

  /// Returns up to `limit` bytes, which are none if nothing has arrived; nil at the end.
  func read(atMost limit: Int) -> Bytes? {
    guard !input.isEmpty else { return isReset || hasPeerFinished ? nil : Bytes() }
    let bytes = input.withUnsafeBytes { Bytes(copying: UnsafeRawBufferPointer(rebasing: $0.prefix(limit))) }
    input.removeFirst(bytes.count)
    unreadBytes -= bytes.count
    if isPeerBlocked, unreadBytes <= capacity / 2 {
      isPeerBlocked = false
      peer?.watcher?.report(.writable)
    }
    return bytes
  }

  private func scheduleRead(after delay: TimeSpan) {
    guard let client, !exchange(&isReadScheduled, with: true) else { return }
    cluster.at(max(cluster.now + delay, min(client.stalledUntil, cluster.now + .seconds(1)))) {
      try self.letClientRead()
    }
  }

  private func letClientRead() throws(CheckError) {
    isReadScheduled = false
    guard let client else { return }
    guard client.stalledUntil <= cluster.now else { return scheduleRead(after: .zero) }
    guard translator?.isBroken != true,
      var bytes = read(atMost: cluster.random.below(3) == 0 ? 1 + cluster.random.below(input.count + 1) : .max)
    else {
      close()
      return try client.connectionEnded(cluster)
    }
    if let translator {
      bytes = try translator.receive(bytes)
      cluster.sendInPieces(Bytes(exchange(&translator.output, with: [])), through: self)
    }
    if !bytes.isEmpty { try client.receive(bytes, cluster) }
    if !input.isEmpty || hasPeerFinished || translator?.isBroken == true {
      scheduleRead(after: .milliseconds(cluster.random.below(5)))
    }
  }
}

/// The client's end.
extension SimulatedCluster {
  func connect(_ client: any SimulatedClient, to machine: SimulatedMachine, speaking port: SimulatedPort = .http)
    -> SimulatedSocket
  {
    SimulatedSocket.connect(from: nil, client, to: machine.address(port), self)
  }

  /// Sends bytes to the node. Each HTTP request must be sent in one call, because some connections translate it to
  /// HTTP/2.
  func send(_ bytes: Bytes, through socket: SimulatedSocket) {
    if !exchange(&socket.hasSent, with: true), socket.peerAddress.port == SimulatedPort.http.rawValue,
      clientRandom.below(100) < plan.http2Percent, HTTP2Translator.supports(bytes)
    {
      socket.translator = HTTP2Translator(window: [300, 4000, 65535][clientRandom.below(3)])
      report.http2Connections += 1
    }
    socket.translator?.send(bytes)
    sendInPieces(socket.translator.map { Bytes(exchange(&$0.output, with: [])) } ?? bytes, through: socket)
  }

  fileprivate func sendInPieces(_ bytes: Bytes, through socket: SimulatedSocket) {
    var start = 0
    while start < bytes.count {
      let rest = bytes.count - start
      let length = clientRandom.below(4) == 0 ? 1 + clientRandom.below(rest) : rest
      // If the connection is broken, the client learns of it when it reads.
      _ = bytes.slice(start..<start + length).withUnsafeBytes { socket.send($0) }
      start += length
    }
  }

  func close(_ socket: SimulatedSocket) { socket.close() }

  /// The connection breaks. The node detects this up to 8 s later, when the client may have reconnected.
  func breakConnection(_ socket: SimulatedSocket) {
    socket.vanish(noticedAfter: .milliseconds([20, 1000, 8000][clientRandom.below(3)]))
  }
}
