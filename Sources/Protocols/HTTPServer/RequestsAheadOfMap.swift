internal import Clocks
internal import Core
internal import EdgeKit

/// Requests with a position in a shard that is being split off.
///
/// Each event loop adopts a split at its own moment. So a client can get a position from one loop, and bring it to another
/// that does not know the shard yet. Its request waits here for the new map, instead of being refused.
final class RequestsAheadOfMap {
  /// A loop adopts a split a second after it has heard of it, at the latest.
  static let patience = TimeSpan.seconds(2)

  private var waiting: [(request: Request, retry: () -> Void)] = []
  private var timer: TimerKey!
  private var isTimerSet = false

  init(_ registry: Registry) {
    registry.shardSplit.append { [unowned self] _, _ in retryAll() }
    timer = registry.addTimer { [unowned self] in
      isTimerSet = false
      retryAll()
    }
  }

  func add(_ request: Request, retry: @escaping () -> Void) {
    waiting.append((request, retry))
    if !exchange(&isTimerSet, with: true) { request.edge.schedule(timer, after: Self.patience) }
  }

  private func retryAll() {
    for (request, retry) in exchange(&waiting, with: []) where !request.client.isClosed {
      request.client.runInTurn { if request.isWaiting { retry() } }
    }
  }
}
