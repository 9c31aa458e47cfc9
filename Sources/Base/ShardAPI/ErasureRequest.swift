public import Core

/// Asks the leader of a shard about messages that no read returns, but that must leave the disks.
public enum ErasureRequest: FeatureValue {
  /// One message, which has expired but can still be the current value.
  case message(Topic, Offset)
  /// All that the retention has deleted of these topics.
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

public enum ErasureAnswer: FeatureValue {
  /// Nothing of that kind has expired.
  case nothing
  /// The replicas will erase it.
  case accepted
  /// The state still needs the message, so only a `MessageRemoval` lets it go.
  case needsRemoval(previous: Offset, closesTopic: Bool)

  public static let feature = ErasureRequest.feature
  public static let blanks: [Self] = [.nothing, .accepted, .needsRemoval(previous: .zero, closesTopic: false)]

  public init(removing message: RecordView) {
    self = .needsRemoval(previous: message.previous, closesTopic: message.flags.contains(.close))
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .nothing: c.kind(0, self)
    case .accepted: c.kind(1, self)
    case .needsRemoval(let previous, let closesTopic):
      c.kind(2, .needsRemoval(previous: c.value(previous), closesTopic: c.flag(closesTopic)))
    }
  }
}
