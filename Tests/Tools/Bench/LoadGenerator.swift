import CLinux
import Core
import Glibc

/// The load generator: runs all subscribers and publishers in one event loop on one thread.
///
/// ```
///   each turn: publish as the window and the rate allow → open connections → wait → read, find markers, count
/// ```
///
/// It uses only the public protocols, and recognizes its messages by the marker in each payload.
final class LoadGenerator {
  let plan: BenchPlan
  let address: ServerAddress
  let run: UInt32
  let topicPrefix: String
  let topicPrefixBytes: [UInt8]
  var counters = BenchCounters()

  var subscribers: [LoadSubscriber]
  var publishers: [LoadPublisher]
  let poller: Int32
  let tokens: UnsafeMutablePointer<UInt64>
  let events: UnsafeMutablePointer<UInt32>
  /// The poller's event bits.
  static let readable: UInt32 = 0x1
  static let writable: UInt32 = 0x4
  let signals: Int32
  var isInterrupted = false
  /// The first errors, for the report. All others are only counted.
  var complaints: [String] = []
  static let maximumComplaints = 5

  // Reading: all connections share one buffer. The incomplete input of a connection is copied in front of the new
  // bytes.
  static let maximumPartialInput = 1 << 20
  static let readSize = 256 << 10
  let readBuffer: UnsafeMutableRawPointer

  // Opening connections.
  var connectQueue: [Int] = []
  var connectQueueHead = 0
  var openingCount = 0
  var subscribedCount = 0

  // Publishing.
  var isPublishing = false
  var isMeasuring = false
  /// Expected deliveries that no longer count for the window, so that a lost message does not stop the run.
  var writtenOffDeliveries = 0
  var nextSend: UInt64 = 0
  var nextPublisher = 0
  var nextTopic = 0
  var subscribersByTopic: [Int]
  var publishedByTopic: [UInt32]
  let filler: [UInt8]
  let requestHead: [UInt8]
  let requestTail: [UInt8]

  var randomGenerator: SeededGenerator

  // Storm.
  var stormStart: UInt64 = 0
  var caughtUpCount = 0
  var allOpenAt: UInt64 = 0

  static let signalToken = UInt64.max
  /// The most unsent bytes of a publisher before it waits for the socket.
  static let maximumUnsentBytes = 256 << 10
  /// The connection attempts of a subscriber before it is abandoned.
  static let maximumAttempts = 20
  static let retryPause: UInt64 = 50_000_000

  init(_ plan: BenchPlan, address: ServerAddress) throws(BenchError) {
    self.plan = plan
    self.address = address
    run = UInt32(truncatingIfNeeded: plan.seed ^ plan.seed >> 32)
    topicPrefix = "bench/\(String(run, radix: 16))/"
    topicPrefixBytes = Array(topicPrefix.utf8)
    subscribers = (0..<plan.subscribers).map { LoadSubscriber(index: $0, topic: $0 % plan.topics) }
    let mostInFlight = plan.waitsForDeliveries ? plan.pipeline : plan.window
    publishers = (0..<plan.publishers).map {
      LoadPublisher(number: $0, topics: plan.topics, mostInFlight: mostInFlight)
    }
    subscribersByTopic = [Int](repeating: 0, count: plan.topics)
    publishedByTopic = [UInt32](repeating: 0, count: plan.topics)
    for subscriber in subscribers { subscribersByTopic[subscriber.topic] += 1 }
    randomGenerator = SeededGenerator(seed: plan.seed)
    let length = max(plan.messageBytes, Marker.length)
    filler = [UInt8](repeating: UInt8(ascii: "x"), count: length - Marker.length)
    requestHead = Array("POST /v1/topics/\(topicPrefix)".utf8)
    requestTail = Array(
      " HTTP/1.1\r\nHost: \(address.text)\r\nContent-Type: text/plain\r\nContent-Length: \(length)\r\n\r\n".utf8)
    tidings_ignore_broken_pipe()
    poller = tidings_poll_create()
    signals = [SIGINT, SIGTERM].withUnsafeBufferPointer { tidings_signals_open($0.baseAddress, Int32($0.count)) }
    tokens = .allocate(capacity: Int(TIDINGS_POLL_EVENTS))
    events = .allocate(capacity: Int(TIDINGS_POLL_EVENTS))
    readBuffer = .allocate(byteCount: LoadGenerator.maximumPartialInput + LoadGenerator.readSize, alignment: 64)
    guard poller >= 0, signals >= 0,
      tidings_poll_add(poller, signals, LoadGenerator.readable, LoadGenerator.signalToken) == 0
    else {
      throw BenchError("cannot create the event loop: \(String(cString: strerror(errno)))")
    }
  }

  deinit {
    for subscriber in subscribers { subscriber.socket.close() }
    for publisher in publishers { publisher.socket.close() }
    Glibc.close(poller)
    Glibc.close(signals)
    tokens.deallocate()
    events.deallocate()
    readBuffer.deallocate()
  }

  static func now() -> UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
  }

  func addComplaint(_ text: @autoclosure () -> String) {
    if complaints.count < LoadGenerator.maximumComplaints { complaints.append(text()) }
  }

  /// Runs the event loop for `span` or until `isDone` returns true. Returns whether `isDone` did.
  @discardableResult func runLoop(for span: TimeSpan, until isDone: () -> Bool = { false }) -> Bool {
    let end = LoadGenerator.now() &+ UInt64(span.nanoseconds)
    while !isInterrupted {
      if isDone() { return true }
      let now = LoadGenerator.now()
      if now >= end { return false }
      runLoopOnce(atMost: min(end - now, 2_000_000))
    }
    return false
  }

  func runLoopOnce(atMost nanoseconds: UInt64) {
    var timeout = nanoseconds
    if isPublishing {
      let now = LoadGenerator.now()
      if let at = publish(at: now) { timeout = at > now ? min(timeout, at - now) : 0 }
    }
    openQueuedConnections()
    // The poller waits in whole milliseconds. A busy wait instead would keep a server on the same core waiting for a
    // whole time slice.
    if timeout > 0, timeout < 1_000_000 { tidings_poll_pause(poller, Int(timeout)) }
    let count = tidings_poll_wait(poller, tokens, events, Int32(timeout / 1_000_000))
    guard count > 0 else { return }
    for index in 0..<Int(count) {
      handle(tokens[index], events[index])
      // Publish during long turns too, so that publishers are not delayed.
      if isPublishing, index & 63 == 63 { _ = publish(at: LoadGenerator.now()) }
    }
  }

  func handle(_ token: UInt64, _ happened: UInt32) {
    guard token != LoadGenerator.signalToken else {
      while tidings_signals_next(signals) > 0 { isInterrupted = true }
      return
    }
    let index = Int(token & 0xffff_ffff)
    let generation = UInt32(token >> 32)
    if index < subscribers.count {
      let subscriber = subscribers[index]
      guard subscriber.socket.isOpen, subscriber.socket.generation == generation else { return }
      if subscriber.state == .connecting { return handleConnected(subscriber) }
      if happened & LoadGenerator.writable != 0, !flush(subscriber) { return }
      if happened & ~LoadGenerator.writable != 0 { read(subscriber) }
    } else {
      let publisher = publishers[index - subscribers.count]
      guard publisher.socket.isOpen, publisher.socket.generation == generation else { return }
      if publisher.isConnecting { return handleConnected(publisher) }
      if happened & LoadGenerator.writable != 0, !flush(publisher) { return }
      if happened & ~LoadGenerator.writable != 0 { read(publisher) }
    }
  }
}
