internal import Core
internal import Edge

/// A client of the simulated cluster, as its connection sees it.
protocol SimulatedClient: AnyObject {
  /// The name in log lines, such as `subscriber 3`.
  var description: String { get }
  /// The client does not read before this time.
  var stalledUntil: Instant { get }
  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError)
  /// The connection has ended: the edge closed it, or it broke.
  func connectionEnded(_ cluster: SimulatedCluster) throws(CheckError)
}

/// A connection between a client and an edge. Bytes arrive in order and in pieces. If the connection breaks, some never arrive.
final class SimulatedSocket {
  let number: Int32
  let client: any SimulatedClient
  let edge: SimulatedEdge
  /// What the client speaks first.
  let listener: ListenerProtocol
  let incarnation: Int32
  /// The size of the edge's send buffer.
  let capacity: Int
  /// What the edge watches the socket as; nil before it has accepted the connection.
  var token: PollToken?

  /// Whether each end considers the connection open. When one end closes it, the other detects this later.
  var isOpenAtClient = true
  var isOpenAtEdge = true
  /// Nothing arrives any more, in either direction, but the edge may not have detected it yet.
  var isCut = false

  /// Pieces on their way to the edge, in order; nil marks the end.
  var toEdge: [Bytes?] = []
  var lastArrivalAtEdge = Instant.zero
  /// What the edge has not read yet.
  var input = ByteBuffer()
  var hasClientFinished = false
  /// The client has disappeared, and the edge's kernel knows it.
  var isReset = false

  /// What the edge has sent and the client has not read.
  var output = ByteBuffer()
  var hasEdgeFinished = false
  /// The edge waits until there is space in the buffer.
  var isFull = false
  var isReadScheduled = false

  init(_ number: Int32, _ client: any SimulatedClient, _ edge: SimulatedEdge, speaking listener: ListenerProtocol, capacity: Int) {
    self.number = number
    self.client = client
    self.edge = edge
    self.listener = listener
    incarnation = edge.incarnation
    self.capacity = capacity
  }
}

extension SimulatedCluster {
  // MARK: The client's end

  func connect(_ client: any SimulatedClient, to edge: SimulatedEdge, speaking listener: ListenerProtocol = .http) -> SimulatedSocket {
    lastSocket += 1
    let socket = SimulatedSocket(lastSocket, client, edge, speaking: listener, capacity: [600, 4000, 64 << 10][clientRandom.below(3)])
    sockets[socket.number] = socket
    edge.process?.host.sockets[socket.number] = socket
    socket.lastArrivalAtEdge = now + clientDelay
    queue.add(.socketOpens, at: socket.lastArrivalAtEdge, target: Int(socket.number))
    return socket
  }

  private var clientDelay: TimeSpan { TimeSpan(nanoseconds: Int64(100 + clientRandom.below(10_000)) * 1000) }

  /// Sends bytes to the edge, often in several pieces.
  func send(_ bytes: Bytes, through socket: SimulatedSocket) {
    guard !bytes.isEmpty, socket.isOpenAtClient else { return }
    var start = 0
    while start < bytes.count {
      let rest = bytes.count - start
      let length = clientRandom.below(4) == 0 ? 1 + clientRandom.below(rest) : rest
      scheduleArrival(of: bytes.slice(start..<start + length), through: socket)
      start += length
    }
  }

  private func scheduleArrival(of piece: Bytes?, through socket: SimulatedSocket) {
    socket.toEdge.append(piece)
    socket.lastArrivalAtEdge = max(socket.lastArrivalAtEdge, now + clientDelay)
    queue.add(.socketInput, at: socket.lastArrivalAtEdge, target: Int(socket.number))
  }

  /// The client closes its end.
  func close(_ socket: SimulatedSocket) {
    guard socket.isOpenAtClient else { return }
    socket.isOpenAtClient = false
    scheduleArrival(of: nil, through: socket)
  }

  /// The connection breaks. The edge detects this up to 8 s later, when the client may have reconnected.
  func breakConnection(_ socket: SimulatedSocket) {
    guard socket.isOpenAtClient else { return }
    socket.isOpenAtClient = false
    socket.isCut = true
    queue.add(.socketReset, at: now + .milliseconds([20, 1000, 8000][clientRandom.below(3)]), target: Int(socket.number))
  }

  // MARK: Arrivals at the edge

  func socketOpens(_ event: Event) {
    guard let socket = sockets[event.target], socket.edge.incarnation == socket.incarnation, let process = socket.edge.process else { return }
    process.host.accepts.append(socket)
    wake(socket.edge, at: now)
  }

  func socketInput(_ event: Event) {
    guard let socket = sockets[event.target], !socket.toEdge.isEmpty else { return }
    let piece = socket.toEdge.removeFirst()
    guard !socket.isCut, socket.isOpenAtEdge else { return forgetIfClosed(socket) }
    if let piece { socket.input.append(piece) } else { socket.hasClientFinished = true }
    report(piece == nil ? [.readable, .peerFinished, .hangup] : .readable, on: socket)
  }

  func socketReset(_ event: Event) {
    guard let socket = sockets[event.target], socket.isOpenAtEdge else { return }
    socket.isReset = true
    report([.readable, .error, .hangup], on: socket)
  }

  private func report(_ events: SocketEvents, on socket: SimulatedSocket) {
    guard let token = socket.token, socket.edge.incarnation == socket.incarnation, let process = socket.edge.process else { return }
    process.host.events.append((token, events))
    wake(socket.edge, at: now)
  }

  // MARK: Arrivals at the client

  /// Lets the client read, unless that is already scheduled.
  func scheduleRead(by socket: SimulatedSocket) {
    guard !socket.isReadScheduled, socket.isOpenAtClient else { return }
    socket.isReadScheduled = true
    queue.add(.socketOutput, at: max(now + clientDelay, socket.client.stalledUntil), target: Int(socket.number))
  }

  func socketOutput(_ event: Event) throws(CheckError) {
    guard let socket = sockets[event.target] else { return }
    socket.isReadScheduled = false
    guard socket.isOpenAtClient else { return forgetIfClosed(socket) }
    if socket.client.stalledUntil > now { return scheduleRead(by: socket) }
    if !socket.output.isEmpty {
      let available = socket.output.count
      let length = clientRandom.below(3) == 0 ? 1 + clientRandom.below(available) : available
      let bytes = socket.output.withUnsafeBytes { Bytes(copying: UnsafeRawBufferPointer(rebasing: $0[..<length])) }
      socket.output.removeFirst(length)
      if socket.isFull, socket.output.count <= socket.capacity / 2 {
        socket.isFull = false
        report(.writable, on: socket)
      }
      try socket.client.receive(bytes, self)
    }
    guard socket.isOpenAtClient else { return }
    if !socket.output.isEmpty { return scheduleRead(by: socket) }
    if socket.hasEdgeFinished || !socket.isOpenAtEdge {
      socket.isOpenAtClient = false
      scheduleArrival(of: nil, through: socket)
      try socket.client.connectionEnded(self)
    }
  }

  /// The edge was killed. Its kernel closes the connections: the client reads at most what had already left the edge.
  func edgeDied(_ socket: SimulatedSocket) {
    socket.isOpenAtEdge = false
    if clientRandom.below(2) == 0 { socket.output.removeAll() }
    scheduleRead(by: socket)
    forgetIfClosed(socket)
  }

  func forgetIfClosed(_ socket: SimulatedSocket) {
    if !socket.isOpenAtEdge, !socket.isOpenAtClient, socket.toEdge.isEmpty, !socket.isReadScheduled { sockets[socket.number] = nil }
  }
}
