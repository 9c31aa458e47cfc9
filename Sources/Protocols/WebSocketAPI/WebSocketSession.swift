internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI
internal import ConsumerGroups
internal import WebSocket

/// One `tidings.v1` connection: its subscriptions, and the publishes that wait for their results.
///
/// `+Connection` decodes frames and sends responses. `+Operations` dispatches each operation, and handles `publish` and
/// `ack`. `+Subscriptions`, `+Workers`, `+Presence` and `+Access` handle the other operations.
///
/// Subscriptions change one at a time: while the client catches up or a consumer is being opened, `subscribe` and
/// `unsubscribe` wait in `deferredOperations`. Other operations overtake them, so clients match responses by `id` and
/// `ref`.
final class WebSocketSession {
  struct PendingPublish {
    var sequence: UInt32
    /// The client's ID of the publish, as JSON; empty if it gave none.
    var reference: Bytes
    var payloadBytes: Int
  }

  /// Operations that are not complete.
  struct Pending: UsuallyUnused {
    /// In the order of `sequence`, because `index(ofRequest:)` uses a binary search.
    var publishes = Queue<PendingPublish>()
    /// The size of their payloads. A compressed message can be a thousand times as large as its input.
    var payloadBytes = 0
    /// The number of acknowledgements that wait for their shard. The client gets a response only if one fails.
    var acknowledgements = 0
    /// Operations that arrived while a subscription was being set up, in order.
    var deferredOperations: [(text: Bytes, receivedAt: WallTime)] = []
    /// The total size of `deferredOperations`.
    var deferredBytes = 0
    var deferredMemory: Reservation?
    /// The client's ID of an `auth` that waits for its result.
    var signInReference: Bytes?
    /// The subscriptions with `group`, which last until the client ends them.
    var workers: [(id: Bytes, worker: GroupWorker)] = []
    var loads = Loads()
    /// The subscriptions with `notify: stale`.
    var valueFollowers: Set<String> = []
    /// The subscriptions with `notify: live` that have not caught up yet.
    var awaitingLive: [Bytes] = []

    var isUnused: Bool {
      publishes.isEmpty && acknowledgements == 0 && deferredOperations.isEmpty && signInReference == nil
        && workers.isEmpty && loads.isEmpty && valueFollowers.isEmpty && awaitingLive.isEmpty
    }
    var isFull: Bool { payloadBytes >= RequestLimits.unansweredBytes }

    /// Returns `isFull`.
    mutating func begin(_ publish: PendingPublish) -> Bool {
      publishes.append(publish)
      payloadBytes += publish.payloadBytes
      return isFull
    }

    mutating func finishPublish(at index: Int) -> PendingPublish {
      let publish = publishes.remove(at: index)
      payloadBytes -= publish.payloadBytes
      return publish
    }
  }

  final class Input {
    var receiver: WebSocketReceiver

    init(_ receiver: consuming WebSocketReceiver) { self.receiver = receiver }
  }

  /// Nil between messages, so that an idle client needs no memory for it.
  var input: Input?
  var lastInput: RunningInstant
  private let allowsCompression: Bool
  /// Whether this node compresses its messages. `allowsCompression` says whether the client may compress its own.
  let isCompressed: Bool
  /// Whether the connection is for `/v1/echo`, which returns each message instead of speaking `tidings.v1`.
  let isEcho: Bool
  private let wantsBinary: Bool
  private let wantsPages: Bool
  /// Whether an `auth` waits for its result. Further input waits too, so that operations run with the new rights.
  var isSigningIn = false
  /// Whether further input waits until publishes have their results.
  var isWaitingForResults = false
  /// Whether a subscription waits for its consumer, or for the check of its grants. Meanwhile further `subscribe` and
  /// `unsubscribe` operations wait, and the existing subscriptions continue.
  var isFindingStart = false
  var subscriptionMemory = CompactCursors()
  @OnDemand var pending: Pending

  unowned(unsafe) let service: WebSocketService
  var edge: EdgeContext { service.edge }

  init(
    _ service: WebSocketService, _ compression: DeflateAgreement?, isEcho: Bool, wantsBinary: Bool = false,
    wantsPages: Bool = false
  ) {
    self.service = service
    lastInput = service.edge.runningTime
    // Each message is compressed once for all connections, with a window of 15 bits. A client with a smaller window
    // could not decompress it, and receives uncompressed frames.
    allowsCompression = compression != nil
    isCompressed = compression?.serverWindowBits == Deflater.windowBits
    self.isEcho = isEcho
    self.wantsBinary = wantsBinary
    self.wantsPages = wantsPages
  }

  /// Sessions with the same number can use the same `Input`.
  private var inputKind: Int { (isEcho ? 2 : 0) + (allowsCompression ? 1 : 0) }

  func endInput(_ input: Input) {
    self.input = input.receiver.isBetweenMessages ? nil : input
    if self.input == nil, input.receiver.heldBytes == 0 { service.spareInputs[inputKind] = input }
  }

  func beginInput() -> Input {
    if let spare = service.spareInputs[inputKind].take() { return spare }
    let maximumMessage = isEcho ? WebSocketLimits.echoMessage : edge.clusterSettings.maximumMessage
    return Input(
      WebSocketReceiver(role: .server, allowsCompression: allowsCompression, maximumMessageSize: maximumMessage))
  }

  var formats: WebSocketFormats { wantsBinary ? service.binaryFrames : service.textFrames }
  var pageEncoder: (any PageEncoder)? { wantsPages && isCompressed ? formats.pageEncoder : nil }
  var format: EventFormat {
    var format = isCompressed ? formats.compressed : formats.plain
    format.followsValues = !pending.valueFollowers.isEmpty
    return pending.loads.apply(to: format)
  }
}

/// An error in an operation of a client.
struct OperationError {
  var code: StaticString
  var detail: String
  /// Only for publishes.
  var outcome: PublishOutcome?
  /// The reason under which the error is recorded as a refusal; nil if the edge has recorded it, or nothing was
  /// refused.
  var refusal: RefusalReason? = .invalid
  /// Only for subscriptions.
  var refusedFilters: [Filter] = []
  var skippedFilters: [SkippedFilter] = []
  /// Only for the limits of an account.
  var retryAfterSeconds: Int?
}

extension OperationError {
  /// `fallback` is the code of a problem that neither a shard nor a missing permission has caused.
  init(_ problem: Problem, fallback: StaticString = "bad-request") {
    let isForbidden = problem.kind == .forbidden || problem.kind == .unauthorized
    self.init(
      code: problem.cause?.code ?? (isForbidden ? "forbidden" : fallback), detail: problem.detail,
      outcome: problem.outcome)
    if problem.limit != nil { retryAfterSeconds = problem.retryAfterSeconds }
    refusal = problem.isRecorded ? nil : RefusalReason(problem)
  }
}
