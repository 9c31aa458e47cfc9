public import Core

/// Names one event loop of an edge, from its start to its end, on all links and at all leaders. It is chosen at random.
public struct EdgeIdentity: Hashable, Coded {
  public static let blanks = [EdgeIdentity(0)]
  public static let canGrow = false

  public let value: UInt64

  public init(_ value: UInt64) { self.value = value }

  public func coded(by c: Coder) -> Self { Self(c.number(value)) }
}

/// A session between an edge and the leader of a shard, for features in which the leader keeps state about the edge.
///
/// Within one attachment, requests and pushes arrive in order and once. If one is missing, or the link or the leader
/// changes, the attachment ends. The router then begins the next one, and the edge reports what it holds.
///
/// ```
///   router ── attach ──────────────────────────▶ leader ──▶ log, the first time
///          ◀─ attach ───────────────────────────
///          ── requests that had no answer ─────▶
///   edge   ── reportBegins ────────────────────▶ features: attached
///          ── what each feature holds ─────────▶
///          ── reportEnds ──────────────────────▶ features: reported
///   router ◀─ heartbeat ───────────────────────▶
/// ```
public enum Attachment {
  public static let heartbeatInterval = TimeSpan.seconds(1)
  /// A leader ends an attachment that is silent for this long. Usually the link has closed before.
  public static let timeout = TimeSpan.seconds(5)
  /// The most bytes of pushes that may be in flight. One large message can become a push for each of a thousand groups,
  /// which would overflow the link.
  public static let windowBytes = 512 << 10

  /// The sequence number of a request or of a push.
  public struct Stamp: Equatable, Coded {
    public static let blanks = [Stamp(edge: .blank)]

    public let edge: EdgeIdentity
    /// Counts the attachments of the edge to this shard.
    public let generation: UInt64
    /// Counts the messages of one direction within the attachment.
    public private(set) var number: UInt64

    public init(edge: EdgeIdentity, generation: UInt64 = 0, number: UInt64 = 0) {
      self.edge = edge
      self.generation = generation
      self.number = number
    }

    /// Returns the current stamp, and increments `number`.
    public mutating func advance() -> Stamp {
      defer { number &+= 1 }
      return self
    }

    public func coded(by c: Coder) -> Self {
      Self(edge: c.value(edge), generation: c.number(generation), number: c.number(number))
    }
  }

  /// The control messages of an attachment. The leader confirms `attach` and `heartbeat` by pushing them back. A
  /// refusal ends the attachment.
  public enum Signal: FeatureValue, Equatable {
    case attach
    /// The leader sends the number of bytes that it has pushed, and the edge echoes that number at once. So the leader
    /// knows how many bytes are still in flight; see `windowBytes`.
    case heartbeat(receivedBytes: UInt32)
    case reportBegins
    case reportEnds

    public static let feature = FeatureTag.attachment
    public static let blanks: [Self] = [.attach, .heartbeat(receivedBytes: 0), .reportBegins, .reportEnds]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .attach: c.kind(0, self)
      case .heartbeat(let bytes): c.kind(1, .heartbeat(receivedBytes: c.number(bytes)))
      case .reportBegins: c.kind(2, self)
      case .reportEnds: c.kind(3, self)
      }
    }
  }
}

extension FeatureTag {
  public static let attachment = FeatureTag(253)
}

extension ShardRequest {
  package init(_ signal: Attachment.Signal, _ stamp: Attachment.Stamp, from edge: EdgeLoopID) {
    self = ShardRequest(edge: edge, ticket: .none, .feature(FeatureRequest(signal, .attached))).stamped(stamp)
  }

  package var feature: FeatureRequest? { if case .feature(let request) = operation { request } else { nil } }

  package func stamped(_ stamp: Attachment.Stamp) -> ShardRequest {
    guard var feature else { preconditionFailure("only features use an attachment") }
    feature.stamp = stamp
    // The bulk lane would change the order.
    feature.isBulk = false
    return ShardRequest(edge: edge, ticket: ticket, account: account, .feature(feature))
  }
}

extension ShardReply {
  package static func detached(_ stamp: Attachment.Stamp, _ reason: ShardError, from shard: ShardID) -> ShardReply {
    .feature(FeatureReply(shard: shard, feature: .attachment, .answer(.none, .failure(reason)), stamp: stamp))
  }
}
