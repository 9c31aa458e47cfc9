public import Core
public import ShardAPI

/// The configuration and progress of a webhook: a durable consumer that posts its messages to a URL.
public struct Webhook: Sendable {
  /// The shard that stores all webhooks. The node that leads it runs them.
  public static let shard = ShardID(0)
  /// The most webhooks in a cluster. Each needs threads on the node that runs it.
  public static let maximumCount = 100
  public static let maximumNameLength = 128
  public static let maximumURLLength = 2048
  public static let maximumFilters = 32
  public static let secretLength = 32
  public static let standardFormat = "standard"
  public static let maximumHeaders = 16
  public static let maximumHeaderLength = 2048
  public static let maximumBatch = 10_000
  public static let maximumAttempts = 1000

  public var name: String
  public var url: String
  public var filters: [Filter]
  /// See `WebhookFormats`.
  public var format = standardFormat
  /// Extra headers for each request. They often contain a secret of the receiver.
  public var headers: [(name: String, value: String)] = []
  /// The most messages in a request.
  public var batch = 1
  /// How many failed attempts send a message to the dead-letter topic. 0 means never. See `Retries`.
  public var attempts = 10
  /// A held webhook posts nothing, and its messages wait in the log. Only a restore sets this, and an administrator
  /// clears it.
  public var isHeld = false
  /// The key of the signatures.
  public var secret: Bytes
  /// A random number that changes with each change by an administrator.
  public var revision: UInt64
  public var created = WallTime.blank
  public var updated = WallTime.blank
  public var progress: WebhookProgress

  public init(name: String, url: String, filters: [Filter], secret: Bytes, revision: UInt64, progress: WebhookProgress)
  {
    self.name = name
    self.url = url
    self.filters = filters
    self.secret = secret
    self.revision = revision
    self.progress = progress
  }

  public enum State: String, Sendable {
    case ok, lagging, failing, held
  }

  /// A takeover or an election causes less lag than this.
  private static let laggingAfterSeconds = 10

  public func state(at time: WallTime) -> State {
    if isHeld { return .held }
    return progress.failures > 0 ? .failing : progress.lagSeconds(at: time) >= Self.laggingAfterSeconds ? .lagging : .ok
  }
}

/// How far a webhook has come. The node that runs it stores this once a second.
public struct WebhookProgress: Sendable, Equatable {
  public struct Failure: Sendable, Equatable {
    public let time: WallTime
    public let reason: String
    /// Both are nil if the attempt was not for one message.
    public var topic: Topic?, position: Position?
  }

  /// The receiver has accepted everything up to here. It has a position in each shard of the filters, and in no other.
  public var cursor: Cursor
  /// The name of the node that runs the webhook; empty until one does.
  public internal(set) var node = ""
  /// The time of the oldest message that the receiver has not accepted.
  var waitingSince: WallTime?
  public internal(set) var delivered: UInt64 = 0
  /// The number of messages that were dead-lettered.
  public internal(set) var givenUp: UInt64 = 0
  /// Consecutive failed attempts of the message that has failed most often.
  public internal(set) var failures: UInt64 = 0
  public internal(set) var lastFailure: Failure?
  public internal(set) var gaps: UInt64 = 0
  public internal(set) var lastGap: WallTime?

  public init(cursor: Cursor) { self.cursor = cursor }

  /// The age of the oldest message that waits.
  public func lagSeconds(at time: WallTime) -> Int {
    waitingSince.map { Int(max(0, time.milliseconds &- $0.milliseconds) / 1000) } ?? 0
  }
}

/// A request of an edge. Those that change something are also the commands in the log.
public enum WebhookOperation: Sendable {
  case list
  case show(name: String)
  case create(Webhook)
  /// Replaces the webhook if it still has the revision `of`. Unless `moves` is set, the new cursor applies only to
  /// shards that the webhook did not read before.
  case change(Webhook, of: UInt64, moves: Bool)
  case delete(name: String)
  /// Dead-letters the message of the webhook's last failure, if one more attempt fails.
  case skip(name: String)
  /// Stores the progress. `revision` and `term` say which version of the webhook the sender runs, and for which leader.
  case save(name: String, revision: UInt64, term: UInt64, WebhookProgress)
}

/// All webhooks, or the one that a request was about.
public struct WebhookAnswer: Sendable {
  public let webhooks: [Webhook]
}

/// Tells the edge on the leader's node what to run.
public struct WebhookAssignment: Sendable {
  let term: UInt64
  let webhooks: [Webhook]
  /// The name of a webhook; see `WebhookOperation.skip`.
  var skipping: String?
}

extension FeatureTag {
  public static let webhooks = FeatureTag(23)
}

extension ShardError {
  public static let noSuchWebhook = feature(.webhooks, code: 1)
  public static let webhookExists = feature(.webhooks, code: 2)
  /// The webhook has another revision now, or another node runs it.
  public static let webhookChanged = feature(.webhooks, code: 3)
  public static let webhookWorks = feature(.webhooks, code: 4)
}

extension ShardRequest.Operation {
  public static func webhook(_ operation: WebhookOperation) -> Self { .feature(FeatureRequest(operation, .forClient)) }
}

// MARK: Coding

extension Webhook: Coded {
  public static let blanks = [Webhook(name: "", url: "", filters: [], secret: Bytes(), revision: 0, progress: .blank)]

  public func coded(by c: Coder) -> Self {
    var webhook = Self(
      name: c.name(name), url: c.text(url, atMost: Self.maximumURLLength),
      filters: c.list(filters, atMost: Self.maximumFilters), secret: c.bytes(secret, atMost: Self.secretLength),
      revision: c.number(revision), progress: c.value(progress))
    webhook.format = c.name(format)
    webhook.headers = c.list(headers, atMost: Self.maximumHeaders, blank: (name: "", value: "")) {
      (c.name($0.name), c.text($0.value, atMost: Self.maximumHeaderLength))
    }
    webhook.batch = c.number(batch, atMost: Self.maximumBatch)
    webhook.attempts = c.number(attempts, atMost: Self.maximumAttempts)
    webhook.created = c.value(created)
    webhook.updated = c.value(updated)
    webhook.isHeld = c.added(1, isHeld ? true : nil, blank: true) { $0 } ?? false
    return webhook
  }
}

extension WebhookProgress: Coded {
  public static let blanks = [WebhookProgress(cursor: .blank)]
  private static let maximumTextLength = 2048

  /// Truncates a text so that it fits into `maximumTextLength` bytes, whatever its characters.
  static func shortened(_ text: String) -> String {
    String(String.UnicodeScalarView(text.unicodeScalars.prefix(maximumTextLength / 4)))
  }

  public func coded(by c: Coder) -> Self {
    var progress = Self(cursor: c.value(cursor))
    progress.node = c.text(node, atMost: Self.maximumTextLength)
    progress.waitingSince = c.optional(waitingSince)
    progress.delivered = c.number(delivered)
    progress.givenUp = c.number(givenUp)
    progress.failures = c.number(failures)
    progress.lastFailure = c.optional(lastFailure, blank: Failure(time: .blank, reason: "")) {
      Failure(
        time: c.value($0.time), reason: c.text($0.reason, atMost: Self.maximumTextLength), topic: c.optional($0.topic),
        position: c.optional($0.position, blank: Position(.blank, .zero)) {
          Position(c.value($0.shard), c.value($0.offset))
        })
    }
    progress.gaps = c.number(gaps)
    progress.lastGap = c.optional(lastGap)
    return progress
  }
}

extension WebhookOperation: FeatureValue {
  public static let feature = FeatureTag.webhooks
  public static let blanks: [Self] = [
    .list, .show(name: ""), .create(.blank), .change(.blank, of: 0, moves: false), .delete(name: ""),
    .save(name: "", revision: 0, term: 0, .blank), .skip(name: ""),
  ]

  public var home: RequestHome? { .sameShard }

  public var requiredAccess: RequiredAccess { .admin }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .list: c.kind(0, .list)
    case .show(let name): c.kind(1, .show(name: c.name(name)))
    case .create(let webhook): c.kind(2, .create(c.value(webhook)))
    case .change(let webhook, let revision, let moves):
      c.kind(3, .change(c.value(webhook), of: c.number(revision), moves: c.flag(moves)))
    case .delete(let name): c.kind(4, .delete(name: c.name(name)))
    case .save(let name, let revision, let term, let progress):
      c.kind(5, .save(name: c.name(name), revision: c.number(revision), term: c.number(term), c.value(progress)))
    case .skip(let name): c.kind(6, .skip(name: c.name(name)))
    }
  }
}

extension WebhookAnswer: FeatureValue {
  public static let feature = FeatureTag.webhooks
  public static let blanks = [WebhookAnswer(webhooks: [])]

  public func coded(by c: Coder) -> Self { Self(webhooks: c.list(webhooks, atMost: Webhook.maximumCount)) }
}

extension WebhookAssignment: FeatureValue {
  public static let feature = FeatureTag.webhooks
  public static let blanks = [WebhookAssignment(term: 0, webhooks: [])]

  public func coded(by c: Coder) -> Self {
    Self(
      term: c.number(term), webhooks: c.list(webhooks, atMost: Webhook.maximumCount),
      skipping: c.optional(skipping, blank: "", c.name))
  }
}

extension Coder {
  fileprivate func name(_ name: String) -> String { text(name, atMost: Webhook.maximumNameLength) }
}
