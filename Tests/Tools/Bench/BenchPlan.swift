public import Core

/// What a benchmark measures.
public enum BenchScenario: String, Sendable, CaseIterable {
  /// Delivery from publishers to subscribers, at full speed or at a fixed rate.
  case fanout
  /// Publishing without subscribers.
  case publish
  /// The memory that an idle subscriber needs.
  case idle
  /// All subscribers disconnect at the same time and resume with their cursors, while publishing continues.
  case storm
}

/// The subscribers' transport. Publishers use MQTT if the subscribers do, otherwise HTTP.
public enum BenchTransport: String, Sendable, CaseIterable {
  case sse
  case websocket = "ws"
  case longPoll = "longpoll"
  case mqtt
}

/// The QoS that MQTT subscribers request. Publishers always use QoS 1, because the generator counts acknowledgements.
public enum BenchQoS: UInt8, Sendable, CaseIterable {
  case atMostOnce = 0
  case atLeastOnce = 1
}

/// The parameters of one benchmark.
public struct BenchPlan: Sendable {
  public var scenario: BenchScenario
  public var transport = BenchTransport.sse
  public var qos = BenchQoS.atMostOnce
  public var subscribers = 1000
  public var topics = 1
  public var publishers = 4
  /// If publishers wait for deliveries: the messages not yet delivered to all subscribers, all publishers together.
  /// Otherwise: the requests in flight per publisher.
  public var window = 4
  /// Requests in flight per publisher, if publishers wait for deliveries.
  public var pipeline = 1
  /// Messages per second, all publishers together. If nil, publishers are as fast as the window allows.
  public var rate: Double?
  public var messageBytes = 100
  public var warmup = TimeSpan.seconds(1)
  public var duration = TimeSpan.seconds(5)
  /// How long to wait for missing messages after the last one has arrived.
  public var deliveryTimeout = TimeSpan.seconds(3)
  /// The time from the first publish until all subscribers disconnect (storm only).
  public var stormAfter = TimeSpan.seconds(2)
  /// Connections that are opened at the same time.
  public var burst = 256
  /// Distinguishes the runs on one server.
  public var seed: UInt64

  public init(_ scenario: BenchScenario, seed: UInt64) {
    self.scenario = scenario
    self.seed = seed
    switch scenario {
    case .fanout: break
    case .publish:
      subscribers = 0
      publishers = 16
      window = 1
    case .idle:
      publishers = 0
      duration = .seconds(3)
    case .storm:
      publishers = 1
      window = 64
      rate = 5
      duration = .seconds(20)
    }
  }

  /// Whether publishers wait for deliveries. At a fixed rate they do not, so that delays are visible.
  public var waitsForDeliveries: Bool { subscribers > 0 && rate == nil }

  /// The valid ranges of the parameters. The number of a publisher has four hexadecimal digits in a marker.
  public enum Bounds {
    public static let subscribers = 1...1_000_000
    public static let topics = 1...1_000_000
    public static let publishers = 1...1024
    public static let window = 1...16_384
    public static let messageBytes = Marker.length...900_000
    public static let rate = 0.01...10_000_000
    public static let duration = TimeSpan.milliseconds(100)...TimeSpan.seconds(3600)
    public static let warmup = TimeSpan.zero...TimeSpan.seconds(600)
    public static let burst = 1...4096
    /// The time for all connections to open before the benchmark fails.
    static let connectTimeout = TimeSpan.seconds(120)
  }
}

/// An error that ends a benchmark without a result.
public struct BenchError: Error, Sendable, CustomStringConvertible {
  public let description: String
  public init(_ description: String) { self.description = description }
}
