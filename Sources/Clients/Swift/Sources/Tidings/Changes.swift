import Foundation

/// The messages after the state that the application has loaded. See ``TidingsClient/follow(_:loadTimeout:load:)-([String],_,_)``.
///
/// Each loop over it loads the state, and has its own subscription.
public struct Changes: AsyncSequence, Sendable {
  /// Reads the changes in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol {
    let changes: Changes
    var subscription: TidingsSubscription?

    /// Returns the next message, or nil if all topics are closed.
    public mutating func next() async throws -> Message? {
      while true {
        if subscription == nil { subscription = try await changes.subscribeAfterLoad() }
        switch try await subscription?.next() {
        case nil: return nil
        case .message(let message) where message.type != Changes.reverted: return message
        case .message, .gap:
          subscription = nil
          try await Task.sleep(for: Changes.reloadPause)
        }
      }
    }
  }

  /// The time before the state is loaded again, because the next cursor can have a gap too.
  static let reloadPause = Duration.seconds(1)
  /// The type of the notice that a database has lost transactions of a topic.
  static let reverted = "tidings.reverted"

  let client: TidingsClient
  let filters: [String]
  let timeout: Duration
  let load: @Sendable () async throws -> String

  /// Returns an iterator that begins by loading the state.
  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(changes: self) }

  /// Tries until the application and a node have answered.
  private func subscribeAfterLoad() async throws -> TidingsSubscription {
    var failures = 0
    while true {
      do {
        let cursor = try await Callbacks.call("load", within: timeout, load)
        // The subscription would begin with new messages, and miss those since the load.
        guard !cursor.isEmpty else {
          throw TidingsError(.invalidRequest, "The load function must return a cursor, but has returned none.")
        }
        return try await client.subscribe(filters, from: .cursor(cursor))
      } catch let error as TidingsError where error.kind == .unavailable {
        failures += 1
        try await client.transport.backOff(after: error, failures: failures)
      }
    }
  }
}
