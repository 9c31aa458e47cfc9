internal import Synchronization

/// The bytes in the lanes of all links of a node, on all its event loops. They count against
/// `LinkSettings.budgetBytes`.
public final class QueuedLinkBytes: Sendable {
  private let bytes = Atomic(0)

  public init() {}

  var total: Int { bytes.load(ordering: .relaxed) }

  func add(_ change: Int) { if change != 0 { bytes.add(change, ordering: .relaxed) } }
}
