internal import Core

/// Iterates over the clients of an event loop in the background, to answer a `ClusterQuestion`. Only one visit runs at
/// a time, so that many questions take no more time from other jobs than one question does.
public final class ClientVisits {
  /// Visits beyond this limit are dropped. Their questions get no answer, so the node is reported as missing.
  private static let maximumWaiting = 256

  private struct Visit {
    var slots: Range<Int>
    let body: (Client) -> Bool
    let then: () -> Void
  }

  private unowned let edge: EdgeContext
  private var waiting = Queue<Visit>()

  public init(_ registry: Registry) { edge = registry.edge }

  /// Passes each client from this slot on to `body`, until that returns false. Clients that connect meanwhile may be
  /// left out.
  public func visit(from firstSlot: Int = 0, _ body: @escaping (Client) -> Bool, then: @escaping () -> Void) {
    guard waiting.count < Self.maximumWaiting else { return }
    waiting.append(Visit(slots: edge.clientSlots.dropFirst(firstSlot), body: body, then: then))
    edge.jobs.loop(for: self) { [self] in
      let wantsMore = waiting[0].slots.popFirst().map { edge.client(inSlot: $0).map(waiting[0].body) ?? true } ?? false
      if !wantsMore { waiting.removeFirst().then() }
      return !waiting.isEmpty
    }
  }
}
