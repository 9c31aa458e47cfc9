/// Counts accepted links, and refused or ended links by reason, for the node's metrics.
public struct WireCounters: Hashable, Sendable {
  public internal(set) var accepted: UInt64 = 0
  private var disconnects = [UInt64](repeating: 0, count: NodeDisconnect.Reason.allCases.count)

  public init() {}

  /// How many links were refused, or ended, for this reason.
  public subscript(reason: NodeDisconnect.Reason) -> UInt64 { disconnects[Int(reason.rawValue) - 1] }

  public mutating func count(_ reason: NodeDisconnect.Reason) { disconnects[Int(reason.rawValue) - 1] += 1 }
}
