internal import Access
internal import Clocks
internal import Core
public import EdgeKit
internal import ShardAPI

/// Keeps a node's `StoredAccess` up to date. The first event loop follows the lists and shares them with the others.
public struct ManagedAccessPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    registry.providesStoredAccess = true
    guard registry.edge.isAccessEnforced, !registry.edge.settings.isForming else { return }
    registry.add(SightingReporter(registry))
    guard registry.edge.id == EdgeLoopID(0) else { return }
    let lists = NodeLists()
    registry.add(ListFollower(registry, updating: \.revocations, of: lists))
    registry.add(ListFollower(registry, updating: \.devices, of: lists))
  }
}

private final class NodeLists {
  var stored = StoredAccess.unknown
}

/// Keeps the node's copy of one list up to date. It always has one request for the list in flight, or is about to
/// retry.
private final class ListFollower<Row: ListedRow> {
  private unowned let edge: EdgeContext
  private let lists: NodeLists
  private let field: WritableKeyPath<StoredAccess, SortedRows<Row>?>
  private var copy = ListCopy<Row>()

  init(_ registry: Registry, updating field: WritableKeyPath<StoredAccess, SortedRows<Row>?>, of lists: NodeLists) {
    edge = registry.edge
    self.lists = lists
    self.field = field
    let timer = registry.addTimer { [unowned self] in ask() }
    registry.receive[.feature(Row.feature)] = { [unowned self] reply in
      guard let answer = FeatureAnswer<ListAnswer<Row>>(reply) else { return false }
      // The node continues with the rows that it has. The status says why the shard does not answer.
      if case .success(let answer) = answer.result {
        apply(answer)
      } else {
        edge.schedule(timer, after: ListLimits.retryDelay)
      }
      return true
    }
    edge.schedule(timer, after: .zero)
  }

  private func ask() {
    edge.ask(
      ListLimits.shard, Ticket(.feature(Row.feature), edge.requestNumbers.next()),
      .feature(FeatureRequest(copy.nextRequest, .repeated)), paidBy: .node)
  }

  private func apply(_ answer: ListAnswer<Row>) {
    let effect = copy.apply(answer)
    if effect != .none {
      lists.stored[keyPath: field] = copy.rows
      edge.node.share(lists.stored, restricts: effect == .restricted)
    }
    ask()
  }
}
