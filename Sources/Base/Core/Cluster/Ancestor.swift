/// A cluster from whose data another one was restored, directly or through further restores.
///
/// It is a `Coded` value of its own, and not just an ID, so that a later release can add fields to each ancestor.
public struct Ancestor: Hashable, Sendable {
  /// A cluster remembers this many generations, and forgets the oldest first.
  public static let maximumCount = 8

  public var cluster: ClusterID

  public init(cluster: ClusterID) { self.cluster = cluster }
}

extension Ancestor: Coded {
  public static let blanks = [Ancestor(cluster: .blank)]

  public func coded(by c: Coder) -> Ancestor { Ancestor(cluster: c.value(cluster)) }
}

extension ClusterSettings {
  /// Turns the settings of `parent` into those of a cluster that is restored from its data.
  public mutating func descend(from parent: Ancestor) {
    ancestors = Array(([parent] + ancestors).prefix(Ancestor.maximumCount))
  }

  public func descends(from cluster: ClusterID) -> Bool { ancestors.contains { $0.cluster == cluster } }
}
