internal import Clocks
internal import Core

/// Visits the clients of an event loop for a `ClusterQuestion`, in the steps of a `Sweep`. Visits run one after the
/// other, so that many of them do not delay messages either.
public final class ClientVisits {
  /// A further visit is dropped. Its question gets no answer, so the node is reported as missing.
  private static let maximumWaiting = 256
  /// Somebody waits for a visit, so it takes several small steps of the sweep at once.
  private static let smallestStep = 256

  private struct Visit {
    var sweep: Sweep
    var nextSlot: Int
    let body: (Client) -> Bool
    let then: () -> Void
  }

  private unowned(unsafe) let edge: EdgeContext
  private var timer: TimerKey!
  private var waiting: [Visit] = []

  public init(_ registry: Registry) {
    edge = registry.edge
    timer = registry.addTimer { [self] in runStep() }
  }

  /// Passes each client from this slot on to `body`, until that returns false. Clients that connect meanwhile may be
  /// left out.
  public func visit(from firstSlot: Int = 0, _ body: @escaping (Client) -> Bool, then: @escaping () -> Void) {
    guard waiting.count < Self.maximumWaiting else { return }
    if waiting.isEmpty { edge.schedule(timer, after: Sweep.pause) }
    waiting.append(Visit(sweep: edge.makeSweep(), nextSlot: firstSlot, body: body, then: then))
  }

  private func runStep() {
    var slots = waiting[0].nextSlot..<waiting[0].nextSlot
    while slots.count < Self.smallestStep, !waiting[0].sweep.isFinished {
      slots = slots.lowerBound..<max(slots.lowerBound, waiting[0].sweep.removeStep().upperBound)
    }
    waiting[0].nextSlot = slots.upperBound
    let visit = waiting[0]
    let wantsMore = slots.allSatisfy { edge.client(inSlot: $0).map(visit.body) ?? true }
    let isFinished = !wantsMore || visit.sweep.isFinished
    if isFinished { waiting.removeFirst() }
    if !waiting.isEmpty { edge.schedule(timer, after: Sweep.pause) }
    if isFinished { visit.then() }
  }
}
