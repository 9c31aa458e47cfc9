internal import API
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import SSE
internal import Security

/// The status of the cluster, once or as a stream.
final class StatusRoutes {
  private unowned let edge: EdgeContext
  private let untilClose, chunked: EventStreamProtocol
  private var subscribers: [SlotKey] = []

  init(_ registry: Registry) {
    edge = registry.edge
    untilClose = EventStreamProtocol(registry, isChunked: false, for: .status)
    chunked = EventStreamProtocol(registry, isChunked: true, for: .status)
    registry.statusChanged.append { [self] in if !subscribers.isEmpty { edge.node.status(then: publish) } }
  }

  func show(_ request: Request) {
    edge.node.status { status in request.respond(.ok, status) }
  }

  func showHistory(_ request: Request) {
    edge.node.summary { summary in
      request.respond(json: { json in
        json.member("interval", NodeSummary.historyInterval.milliseconds / 1000)
        json.array("items") { json in for item in summary.history { json.member(nil, json: item) } }
      })
    }
  }

  /// Sends the status immediately, then every second and whenever it changes.
  func subscribe(_ request: Request) {
    (request.isChunked ? chunked : untilClose).begin(request)
    guard !request.options.isHead else { return }
    request.client.setTimer(after: edge.settings.heartbeat)
    subscribers.append(request.client.key)
    edge.node.status(then: publish)
  }

  /// A slow subscriber is skipped, because the next status replaces this one.
  private func publish(_ status: Bytes) {
    subscribers.removeAll { key in
      guard let client = edge.client(key), let stream = client.session as? EventStreamProtocol else { return true }
      if client.output.isEmpty {
        client.write(asChunk: stream.isChunked) { buffer in
          SSEEncoder.append(data: status.bytes, into: &buffer)
        }
      }
      return false
    }
  }
}
