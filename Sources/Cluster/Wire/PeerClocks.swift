public import Core

/// The readings of a node's clocks at the moment when it answers a ping.
public struct PeerClocks: Hashable, Sendable {
  public var system: WallTime
  /// The time of the cluster, if the node knows it.
  public var agreed: WallTime?

  public init(system: WallTime, agreed: WallTime?) {
    self.system = system
    self.agreed = agreed
  }
}

extension PeerClocks: Coded {
  public static let blanks = [Self(system: .blank, agreed: nil)]

  public func coded(by c: Coder) -> Self { Self(system: c.value(system), agreed: c.optional(agreed)) }
}
