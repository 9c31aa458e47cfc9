internal import Core

/// Writes durable streams, one after another: creates a stream, appends numbered parts, closes it, and sometimes
/// deletes it, so that the name can be used again. It repeats each request on other edges until it has a definite
/// answer.
final class SimulatedStreamWriter: SimulatedClient {
  enum Action {
    case create(withText: Bool)
    case append
    case close(withText: Bool)
    /// An attempt to write to a closed stream.
    case appendToClosed
    case delete
  }

  struct Request {
    let action: Action
    let startedAt: Instant
    /// An earlier attempt may have succeeded, or may still succeed.
    var isRepeated = false
  }

  /// The state that a backup saves and restores.
  struct Progress {
    var streams: [CheckedStream] = []
    /// The index of the stream that is written.
    var current: Int?
    var request: Request?
    /// The number of parts after which the stream ends.
    var length = 0
  }

  let index: Int
  var progress = Progress()
  var random: SeededGenerator
  var isStopped = false
  var socket: SimulatedSocket?
  /// When the request was sent on this connection; nil if the writer waits for no response.
  private(set) var sentAt: Instant?
  private var call = HTTPCall()

  init(index: Int, seed: UInt64) {
    self.index = index
    random = SeededGenerator(seed: seed ^ 0x7772_6974_6572 ^ UInt64(index) << 56)
  }

  var description: String { "stream writer \(index)" }
  let stalledUntil = Instant.zero

  /// Returns to the state of a backup, which does not contain the responses that arrived later.
  func restore(_ progress: Progress, _ cluster: SimulatedCluster) {
    socket = nil
    sentAt = nil
    call = HTTPCall()
    self.progress = progress
    // The time during which the backup was stored does not count.
    for index in progress.streams.indices { self.progress.streams[index].life.hasLostRead = true }
    if progress.request != nil { requestLost() }
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    call = HTTPCall()
    if sentAt != nil { requestLost() }
    sentAt = nil
  }

  /// The result of the request is unknown.
  private func requestLost() {
    guard let current = progress.current, let request = progress.request else { return }
    progress.request?.isRepeated = true
    progress.streams[current].life.hasLostWrite = true
    if case .create = request.action { progress.streams[current].life.hasLostCreation = true }
  }

  // MARK: Sending

  /// Chooses the next request.
  func startRequest(_ cluster: SimulatedCluster) {
    let action: Action
    if let current = progress.current {
      let life = progress.streams[current].life
      // A lost creation could create the stream again after it was deleted.
      let mayBeDeleted = !life.hasLostCreation
      if life.closing == .acknowledged {
        switch random.below(4) {
        case 0 where mayBeDeleted, 1 where mayBeDeleted: action = .delete
        case 2: action = .appendToClosed
        default:
          progress.current = nil
          return
        }
      } else if life.sent < progress.length {
        action = .append
      } else {
        action = mayBeDeleted && random.below(4) == 0 ? .delete : .close(withText: random.below(2) == 0)
      }
    } else {
      chooseStream(cluster)
      action = .create(withText: random.below(3) == 0)
    }
    progress.request = Request(action: action, startedAt: cluster.now)
    guard let current = progress.current else { return }
    switch action {
    case .create(withText: true), .append: progress.streams[current].life.sent += 1
    case .close(let withText):
      progress.streams[current].life.closing = .requested
      if withText { progress.streams[current].life.sent += 1 }
    case .delete: progress.streams[current].life.deletion = .requested
    case .create, .appendToClosed: break
    }
  }

  /// Uses the name of a stream that no longer exists, or a new one.
  private func chooseStream(_ cluster: SimulatedCluster) {
    let tolerance = cluster.plan.streamExpiryTolerance
    // A lost request could change the next stream with the same name.
    let free = progress.streams.indices.filter {
      !progress.streams[$0].life.hasLostWrite && progress.streams[$0].isGone(at: cluster.now, tolerance: tolerance)
    }
    if !free.isEmpty, random.below(4) > 0 {
      progress.current = free[random.below(free.count)]
    } else {
      progress.current = progress.streams.count
      progress.streams.append(CheckedStream(topic: "s/\(index)/\(progress.streams.count)"))
    }
    progress.length = random.below(30)
    progress.streams[progress.current!].begin(timeToLive: [nil, nil, 5, 30, 3600][random.below(5)])
  }

  /// Sends the request, on the existing connection or a new one.
  func sendRequest(_ cluster: SimulatedCluster) {
    guard let current = progress.current, let request = progress.request, let edge = cluster.randomEdge else { return }
    let stream = progress.streams[current]
    let socket = self.socket ?? cluster.connect(self, to: edge)
    self.socket = socket
    sentAt = cluster.now
    var method = "POST"
    var headers = ["Content-Type: text/plain"]
    var text = StreamPart(life: stream.lives.count - 1, number: stream.life.sent - 1).text
    switch request.action {
    case .create(let withText):
      method = "PUT"
      if !withText { text = "" }
      if let seconds = stream.life.timeToLive { headers.append("Stream-TTL: \(seconds)") }
    case .append: break
    case .close(let withText):
      headers.append("Stream-Closed: true")
      if !withText { text = "" }
    case .appendToClosed: text = StreamPart(life: stream.lives.count - 1, number: stream.life.sent).text
    case .delete:
      method = "DELETE"
      text = ""
    }
    if method == "POST" {
      headers += ["Producer-Id: writer-\(index)", "Producer-Epoch: 0", "Producer-Seq: \(stream.life.producerRequests)"]
    }
    cluster.send(HTTPExchange.request(method, "/v1/streams/\(stream.topic)", headers, body: text), through: socket)
  }

  // MARK: Responses

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard let (status, body) = try call.receive(bytes) else { return }
    guard sentAt != nil, let current = progress.current, let request = progress.request else {
      throw CheckError("\(description) received a response without a request")
    }
    sentAt = nil
    cluster.log(
      "\(description) receives \(status) for the request '\(request.action)' to stream \(progress.streams[current].topic)"
    )
    if status >= 500 {
      let outcome = try ReceivedJSON.members(of: body)["outcome"]
      if outcome == "unknown" { cluster.lastUnconfirmedPublish = cluster.now }
      // If nothing was stored, the request has not been lost.
      if outcome != "refused" { requestLost() }
      return
    }
    progress.request = nil
    guard isExpected(status, of: request, &progress.streams[current].life, cluster) else {
      throw CheckError(
        "\(description) received the status \(status) for the \(request.isRepeated ? "repeated " : "")request '\(request.action)' to stream "
          + "\(progress.streams[current].topic): \(body.text)")
    }
    if progress.streams[current].life.deletion == .acknowledged { progress.current = nil }
  }

  /// Records the result of a request. Returns false if the status is wrong.
  private func isExpected(_ status: Int, of request: Request, _ life: inout StreamLife, _ cluster: SimulatedCluster)
    -> Bool
  {
    life.usedAt = cluster.now
    let isClosed = call.header("stream-closed") == "true"
    switch (request.action, status) {
    case (.create, 201), (.create, 200):
      // The stream exists already only if an earlier attempt has created it.
      guard status == 201 || request.isRepeated else { return false }
      life.creation = .acknowledged
      cluster.report.streamsCreated += 1
    case (.append, 200), (.append, 204): life.producerRequests += 1
    case (.close, 200), (.close, 204):
      guard isClosed else { return false }
      life.producerRequests += 1
      life.closing = .acknowledged
      cluster.report.streamsClosed += 1
    case (.appendToClosed, 409): return isClosed
    case (.delete, 204):
      life.deletion = .acknowledged
      cluster.report.streamsDeleted += 1
      return true
    case (.delete, 404) where request.isRepeated:
      life.deletion = .acknowledged
      return true
    case (.append, 404), (.close, 404), (.appendToClosed, 404), (.delete, 404):
      guard life.mayHaveExpired(at: cluster.now) else { return false }
      life.deletion = .acknowledged
      if !life.isFoundExpired { cluster.report.streamsExpired += 1 }
      return true
    default: return false
    }
    life.acknowledged = life.sent
    life.writtenAt =
      cluster.mayHaveUsedEarlyClock(since: request.startedAt) ? Instant(nanoseconds: .min / 2) : request.startedAt
    return true
  }
}

extension SimulationPlan {
  /// How much longer than promised a stream may exist. A read can renew its time to live until the edge gives up.
  var streamExpiryTolerance: TimeSpan {
    if clocksStartAhead != 0 { return .seconds(24 * 3600) }
    let hasWrongClocks = faults.contains(.clockJump) || faults.contains(.clockDrift)
    return hasWrongClocks ? LedgerRecord.longestDelivery : .seconds(20)
  }
}

extension SimulatedCluster {
  func performNextAction(of writer: SimulatedStreamWriter) {
    after(.milliseconds(1 + writer.random.below(2 * plan.thinkMilliseconds))) { self.performNextAction(of: writer) }
    if let socket = writer.socket, !isHealing || writer.sentAt.map({ now - $0 > .seconds(30) }) ?? false {
      // Some connections break while the writer waits for a response.
      if isHealing || writer.random.below(1000) < plan.disconnectPercent {
        if writer.random.below(2) == 0 { close(socket) } else { breakConnection(socket) }
        writer.connectionEnded(self)
      }
    }
    guard writer.sentAt == nil else { return }
    if writer.progress.request == nil, !writer.isStopped { writer.startRequest(self) }
    writer.sendRequest(self)
  }

  func streamRecoveryProblem() -> String? {
    for reader in streamReaders {
      let progress = reader.writer.progress
      if progress.request != nil { return "\(reader.writer.description) waits for a response" }
      if reader.completeCount < progress.streams.count {
        return "\(reader.description) has not read stream \(progress.streams[reader.completeCount].topic) to its end"
      }
    }
    return nil
  }
}
