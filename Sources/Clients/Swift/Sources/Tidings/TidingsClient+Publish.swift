import Foundation

extension TidingsClient {
  /// Publishes a value as JSON, and returns when the message is on disk.
  ///
  /// All attempts use one idempotency key, so the message is stored once. Calls that overlap share requests. If the
  /// queue already holds 32 MiB, the call waits for room. Calls from different tasks have no order; to publish in order
  /// without waiting, use ``enqueue(_:json:encoder:options:)``.
  ///
  /// - Throws: A ``TidingsError``, whose ``TidingsError/outcome`` says whether the message may be stored anyway. After
  ///   a `CancellationError`, it may be stored too.
  @discardableResult
  public func publish(
    _ topic: String, json value: some Encodable, encoder: JSONEncoder = JSONEncoder(),
    options: PublishOptions = PublishOptions()
  ) async throws -> PublishReceipt {
    try await publish(topic, .json(value, encoder), options)
  }

  /// Publishes text, like ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func publish(_ topic: String, text: String, options: PublishOptions = PublishOptions()) async throws
    -> PublishReceipt
  {
    try await publish(topic, .text(text), options)
  }

  /// Publishes bytes, like ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func publish(
    _ topic: String, data: Data, contentType: String = "application/octet-stream",
    options: PublishOptions = PublishOptions()
  ) async throws -> PublishReceipt {
    try await publish(topic, .bytes(data, contentType: contentType), options)
  }

  /// Puts a value into the publish queue as JSON, and returns at once.
  ///
  /// The messages of a topic are stored in the order of your calls, through any retry. If the queue already holds
  /// 32 MiB, the handle fails with ``TidingsError/Kind/queueFull``.
  @discardableResult
  public func enqueue(
    _ topic: String, json value: some Encodable, encoder: JSONEncoder = JSONEncoder(),
    options: PublishOptions = PublishOptions()
  ) -> PublishHandle {
    enqueue(topic, .json(value, encoder), options, waitsForRoom: false)
  }

  /// Puts text into the publish queue, like ``enqueue(_:json:encoder:options:)``.
  @discardableResult
  public func enqueue(_ topic: String, text: String, options: PublishOptions = PublishOptions()) -> PublishHandle {
    enqueue(topic, .text(text), options, waitsForRoom: false)
  }

  /// Puts bytes into the publish queue, like ``enqueue(_:json:encoder:options:)``.
  @discardableResult
  public func enqueue(
    _ topic: String, data: Data, contentType: String = "application/octet-stream",
    options: PublishOptions = PublishOptions()
  ) -> PublishHandle {
    enqueue(topic, .bytes(data, contentType: contentType), options, waitsForRoom: false)
  }

  func publish(_ topic: String, _ payload: PublishRequest.Payload, _ options: PublishOptions) async throws
    -> PublishReceipt
  {
    try Task.checkCancellation()
    let handle = enqueue(topic, payload, options, waitsForRoom: true)
    return try await withTaskCancellationHandler(operation: { try await handle.value }, onCancel: handle.cancel)
  }

  private func enqueue(
    _ topic: String, _ payload: PublishRequest.Payload, _ options: PublishOptions, waitsForRoom: Bool
  ) -> PublishHandle {
    let handle = PublishHandle(topic: Topic(topic), publisher: publisher)
    let key = options.key ?? UUID().uuidString
    do {
      let json = try PublishRequest.event(topic, key: key, payload, options)
      publisher.add(
        OutgoingMessage(handle: handle, key: key, json: json, isStored: options.isStored), waitsForRoom: waitsForRoom)
    } catch {
      handle.result.resolve(.failure(error))
    }
    return handle
  }
}

/// The attributes of a message, and the conditions under which it is published.
public struct PublishOptions: Sendable {
  /// The event type.
  public var type: String?
  /// The idempotency key; random by default. Set it if your program may repeat the call.
  public var key: String?
  /// The time after which the message is no longer delivered. Without it, only retention limits its life.
  public var timeToLive: Duration?
  /// Makes the message the current value (retained message) of its topic.
  public var retain: Bool
  /// The position that the topic's newest message must have, or "0" for none.
  public var ifMatch: String?
  /// Makes the message the last one of its topic. With empty text and no type, it only closes the topic.
  public var close: Bool
  /// If false, the message only reaches those who are subscribed now. It is sent within 1 s or dropped, and never
  /// retried: see ``PublishReceipt/isDropped``.
  public var isStored: Bool
  /// Subscribers on every transport get these, such as `["traceparent": [context]]`.
  public var properties: [String: [String]]
  /// Where the receiver should publish its answer.
  public var responseTopic: String?
  /// What the receiver should send with its answer.
  public var correlationData: Data?

  /// Creates options. The defaults publish an ordinary, stored message.
  public init(
    type: String? = nil, key: String? = nil, timeToLive: Duration? = nil, retain: Bool = false, ifMatch: String? = nil,
    close: Bool = false, isStored: Bool = true, properties: [String: [String]] = [:], responseTopic: String? = nil,
    correlationData: Data? = nil
  ) {
    self.type = type
    self.key = key
    self.timeToLive = timeToLive
    self.retain = retain
    self.ifMatch = ifMatch
    self.close = close
    self.isStored = isStored
    self.properties = properties
    self.responseTopic = responseTopic
    self.correlationData = correlationData
  }
}

/// The result of a publish: the message is on disk, or it was unstored.
public struct PublishReceipt: Sendable {
  /// Identifies the message within its cluster, for example for ``PublishOptions/ifMatch``. It is empty for an unstored
  /// message.
  public internal(set) var position = ""
  /// Subscribe with this cursor to continue after this message. It is empty for an unstored message.
  public internal(set) var cursor = ""
  /// Whether an earlier request with the same key stored the message. That can be an earlier attempt of the same call.
  public internal(set) var isDuplicate = false
  /// Whether an unstored message was not sent, or not confirmed, because the client was offline or throttled.
  public internal(set) var isDropped = false

  static let dropped = PublishReceipt(isDropped: true)
}
