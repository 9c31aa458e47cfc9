import Core

/// A subscriber of the load generator: its connection, and which messages it has received from each publisher.
final class LoadSubscriber {
  enum State {
    case closed
    case connecting
    /// The request was sent; the response has not arrived.
    case requesting
    /// The connection is accepted; the subscription is not confirmed yet.
    case subscribing
    case subscribed
  }

  let index: Int
  let topic: Int
  var socket = LoadSocket()
  var state = State.closed
  /// One window per publisher, created when the first message arrives.
  var windows: [SequenceWindow] = []
  var dechunker = ChunkedDecoder()
  var isChunked = false
  var attempts = 0
  var retryAt: UInt64 = 0
  var openedAt: UInt64 = 0
  /// The cursor that the server sent last; empty before that.
  var cursor: [UInt8] = []
  /// The cursor of a WebSocket subscription, updated with the position of each event.
  var webSocketCursor: Cursor?

  /// In a storm: the newest sequence number when the subscriber reconnected, and whether it has received that message.
  var catchUpTarget: UInt32 = 0
  var isCaughtUp = true
  var hasSubscribedBefore = false

  init(index: Int, topic: Int) {
    self.index = index
    self.topic = topic
  }
}

/// A publisher of the load generator: its connection, and the last sequence number on each topic.
final class LoadPublisher {
  let number: Int
  var socket = LoadSocket()
  var isReady = false
  var isConnecting = false
  /// MQTT packet identifiers: of the next message, and of the next acknowledgement.
  var nextIdentifier: UInt16 = 1
  var nextAcknowledgedIdentifier: UInt16 = 1
  /// The last sequence number, by topic.
  var sequences: [UInt32]
  /// When each request in flight was sent.
  private var sendTimes = Queue<UInt64>()
  private let mostInFlight: Int

  init(number: Int, topics: Int, mostInFlight: Int) {
    self.number = number
    self.mostInFlight = mostInFlight
    sequences = [UInt32](repeating: 0, count: topics)
  }

  var inFlight: Int { sendTimes.count }
  var canSend: Bool { inFlight < mostInFlight }

  func recordSend(at time: UInt64) {
    precondition(canSend, "too many requests are in flight")
    sendTimes.append(time)
  }

  /// Removes the oldest request, after its response has arrived. Returns when it was sent, or nil if there is none.
  func recordResponse() -> UInt64? { sendTimes.isEmpty ? nil : sendTimes.removeFirst() }

  /// Removes all requests, after the connection has failed. Returns how many there were.
  func removeRequests() -> Int {
    defer { sendTimes.removeAll() }
    return inFlight
  }
}

/// The counters of a benchmark.
struct BenchCounters {
  var published = 0
  var acknowledged = 0
  var refusedPublishes = 0
  var expected = 0
  var delivered = 0
  var duplicates = 0
  var late = 0
  var foreign = 0
  var connectFailures = 0
  var badAnswers = 0
  var disconnects = 0
  var abandonedSubscribers = 0
  var lastDelivery: UInt64 = 0
  var delivery = LatencyHistogram.microseconds
  var acknowledgement = LatencyHistogram.microseconds
  var opening = LatencyHistogram.microseconds
  var catchUp = LatencyHistogram.microseconds
}
