public import Core

/// Asks a shard's leader to erase expired messages from the disks. Reads no longer return these messages, but their
/// bytes may still be stored.
public enum ErasureRequest: FeatureValue {
  /// Erases one expired message, which may still be the topic's retained message.
  case message(Topic, Offset)
  /// Erases all expired messages of the matching topics.
  case expired(Filter)

  public static let feature = FeatureTag(252)
  public static let blanks: [Self] = [.message(.blank, .zero), .expired(.blank)]

  public var effect: FeatureEffect { .releases }

  public var home: RequestHome? {
    switch self {
    case .message(let topic, _): .topic(topic.bytes)
    case .expired(let filter): filter.hasWildcard ? nil : .topic(filter.bytes)
    }
  }

  public var requiredAccess: RequiredAccess {
    switch self {
    case .message(let topic, _): .manage(topic.bytes)
    case .expired(let filter): .manage(filter.bytes)
    }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .message(let topic, let offset): c.kind(0, .message(c.value(topic), c.value(offset)))
    case .expired(let filter): c.kind(1, .expired(c.value(filter)))
    }
  }
}

/// The leader's answer to an `ErasureRequest`.
public enum ErasureAnswer: FeatureValue {
  /// No matching message has expired.
  case nothing
  /// The replicas will erase the messages.
  case accepted
  /// The shard's state still uses the message, so the caller must publish a `MessageRemoval` for it.
  case needsRemoval(previous: Offset, closesTopic: Bool, clearsValue: Bool)

  public static let feature = ErasureRequest.feature
  public static let blanks: [Self] = [
    .nothing, .accepted, .needsRemoval(previous: .zero, closesTopic: false, clearsValue: false),
  ]

  public init(removing message: RecordView) {
    self = .needsRemoval(
      previous: message.previous, closesTopic: message.flags.contains(.close),
      clearsValue: message.flags.contains(.clear))
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .nothing: c.kind(0, self)
    case .accepted: c.kind(1, self)
    case .needsRemoval(let previous, let closesTopic, let clearsValue):
      c.kind(
        2,
        .needsRemoval(previous: c.value(previous), closesTopic: c.flag(closesTopic), clearsValue: c.flag(clearsValue)))
    }
  }
}
