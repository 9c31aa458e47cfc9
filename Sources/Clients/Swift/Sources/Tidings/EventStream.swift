import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// An event stream that a node has accepted. Releasing it ends the request.
struct EventStream: Sendable {
  let exchange: Exchange
  /// The events that have arrived before the stream counted as open, oldest first.
  let firstEvents: [ServerSentEvent]
}

extension Transport {
  /// Opens a stream, and returns nil if all its topics are closed. An attempt counts as failed if its stream breaks
  /// before an event that `isStart`.
  func openStream(_ request: Request, until isStart: @Sendable (ServerSentEvent) -> Bool = { _ in true }) async throws
    -> EventStream?
  {
    try await send(request) { reply in
      switch reply.first {
      case .response(let response, _):
        guard response.statusCode == 204 else { throw TidingsError.notANode(reply.node) }
        return nil
      case .event(var event):
        var events = [event]
        while !isStart(event) {
          guard case .event(let next) = try await reply.exchange.next() else { throw URLError(.networkConnectionLost) }
          event = next
          events.append(next)
        }
        return EventStream(exchange: reply.exchange, firstEvents: events)
      }
    }
  }
}

extension EventStream {
  /// Passes each event to `handle` until the stream ends or breaks. Returns how long to wait before the next request.
  func read(isolation: isolated (any Actor)? = #isolation, _ handle: (ServerSentEvent) async throws -> Void)
    async throws
    -> Duration
  {
    var delay = Transport.delayAfterBreak
    var held = firstEvents[...]
    while true {
      var event = held.popFirst()
      do {
        if event == nil, case .event(let next) = try await exchange.next() { event = next }
      } catch is Exchange.OverflowError, is PathWatch.ChangedError {
        return .zero
      } catch {
        // A broken stream is resumed like one that has ended. If the reason remains, the next request reports it.
        try Task.checkCancellation()
      }
      guard let event else { return delay }
      delay = event.retry ?? delay
      if event.asksToReconnect { return .zero }
      try await handle(event)
    }
  }
}
