internal import Core

/// Reads the durable streams of one writer, on any edge. After the last fault, it reads all of them to their end.
final class SimulatedStreamReader: SimulatedClient {
  let writer: SimulatedStreamWriter
  var random: SeededGenerator
  var socket: SimulatedSocket?
  /// After the last fault: the number of streams that it has read completely.
  private(set) var completeCount = 0
  private var stream = 0
  /// Nil if it reads the stream from the beginning.
  private var position: StreamReaderPosition?
  private var read: StreamRead?
  private(set) var sentAt = Instant.zero
  private var call = HTTPCall()
  /// Whether it reads the whole text with one request, until the stream is closed.
  private var isWhole = false

  init(of writer: SimulatedStreamWriter, seed: UInt64) {
    self.writer = writer
    random = SeededGenerator(seed: seed ^ 0x7265_6164_6572 ^ UInt64(writer.index) << 56)
  }

  var description: String { "stream reader \(writer.index)" }
  let stalledUntil = Instant.zero
  var isWaiting: Bool { read != nil }

  /// Whether the writer has finished, so that all streams must be complete.
  var isChecking: Bool { writer.isStopped && writer.progress.request == nil }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    call = HTTPCall()
    if read != nil, writer.progress.streams.indices.contains(stream) {
      writer.progress.streams[stream].life.hasLostRead = true
    }
    read = nil
  }

  /// Reads everything again.
  func startAnew(_ cluster: SimulatedCluster) {
    if let socket { cluster.close(socket) }
    connectionEnded(cluster)
    position = nil
    stream = 0
    completeCount = 0
  }

  private func choose(_ stream: Int) {
    if stream != self.stream { position = nil }
    self.stream = stream
  }

  func sendRequest(_ cluster: SimulatedCluster) {
    let streams = writer.progress.streams
    if isChecking {
      guard completeCount < streams.count else { return }
      choose(completeCount)
    } else if let current = writer.progress.current, random.below(4) > 0 {
      choose(current)
    } else {
      // Reading renews the time to live, so streams that shall expire are left alone.
      let others = streams.indices.filter {
        streams[$0].life.timeToLive.map { $0 > 60 } ?? true || streams[$0].life.deletion == .acknowledged
      }
      guard !others.isEmpty else { return }
      choose(others[random.below(others.count)])
    }
    guard let edge = cluster.randomEdge else { return }
    let socket = self.socket ?? cluster.connect(self, to: edge)
    self.socket = socket
    sentAt = cluster.now
    if random.below(10) == 0 { position = nil }
    read = streams[stream].read(from: position, at: cluster.now, tolerance: cluster.plan.streamExpiryTolerance)
    isWhole = !isChecking && position == nil && random.below(3) == 0
    if isWhole {
      return cluster.send(
        HTTPExchange.request("GET", "/v1/streams/\(streams[stream].topic)?live=stream"), through: socket)
    }
    let waits = !isChecking && random.below(3) == 0
    let target = "/v1/streams/\(streams[stream].topic)?offset=\(position?.offset ?? "-1")"
    cluster.send(
      HTTPExchange.request("GET", target + (waits ? "&live=long-poll&timeout=\(1 + random.below(10))" : "")),
      through: socket)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard let (status, body) = try call.receive(bytes) else { return }
    guard let read else { throw CheckError("\(description) received a response without a request") }
    self.read = nil
    if isWhole, status == 204 {
      return try writer.progress.streams[stream].checkNothingIsWritten(read, at: cluster.now)
    }
    let response = StreamResponse(
      status: status, text: body.text, next: call.header("stream-next-offset") ?? "-1",
      isUpToDate: isWhole || call.header("stream-up-to-date") == "true",
      isClosed: isWhole || call.header("stream-closed") == "true")
    cluster.log(
      "\(description) receives \(status) from stream \(writer.progress.streams[stream].topic) after part \(position?.count ?? 0): "
        + "'\(body.text)', next \(response.next)\(response.isUpToDate ? ", up to date" : "")\(response.isClosed ? ", closed" : "")"
    )
    position = try writer.progress.streams[stream].check(response, to: read, at: cluster.now)
    if isWhole { position = nil }
    writer.progress.streams[stream].life.usedAt = cluster.now
    guard status < 500 else { return }
    cluster.report.streamReads += 1
    if status == 404, read.known.timeToLive != nil, read.known.deletion == .no, !read.known.isFoundExpired {
      cluster.report.streamsExpired += 1
      writer.progress.streams[stream].life.isFoundExpired = true
    }
    if isChecking, stream == completeCount, response.isUpToDate || status == 404 {
      completeCount += 1
      position = nil
    }
  }
}

extension SimulatedCluster {
  func performNextAction(of reader: SimulatedStreamReader) {
    let interval = reader.isChecking ? 20 : 2 * plan.thinkMilliseconds
    after(.milliseconds(1 + reader.random.below(interval))) { self.performNextAction(of: reader) }
    if let socket = reader.socket {
      let isLost = reader.isWaiting && now - reader.sentAt > .seconds(30)
      if isLost || (!isHealing && reader.random.below(1000) < plan.disconnectPercent) {
        if reader.random.below(2) == 0 { close(socket) } else { breakConnection(socket) }
        reader.connectionEnded(self)
      }
    }
    if !reader.isWaiting { reader.sendRequest(self) }
  }
}
