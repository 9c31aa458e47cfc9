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
  private unowned(unsafe) let edge: EdgeContext
  private let untilClose, chunked: EventStreamProtocol
  private var subscribers: [SlotKey] = []

  init(_ registry: Registry) {
    edge = registry.edge
    untilClose = EventStreamProtocol(registry, isChunked: false, for: .status)
    chunked = EventStreamProtocol(registry, isChunked: true, for: .status)
    registry.statusChanged.append { [self] in if !subscribers.isEmpty { edge.node.status(then: publish) } }
  }

  func show(_ request: Request) {
    edge.node.status { status in
      do throws(JSONError) {
        request.respond(.ok, try StatusTopics(in: status).status(for: request.client.access.permissions)) { $0.appendNoStoreField() }
      } catch { request.respond(Problem(.unavailable, "A node has sent a report that is not JSON.")) }
    }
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
    // `show` reports a status that cannot be read.
    guard let topics = try? StatusTopics(in: status) else { return }
    var bodies: [ObjectIdentifier: Bytes] = [:]
    subscribers.removeAll { key in
      guard let client = edge.client(key), let stream = client.session as? EventStreamProtocol else { return true }
      if client.output.isEmpty {
        let body = bodies[ObjectIdentifier(client.access)] ?? topics.status(for: client.access.permissions)
        bodies[ObjectIdentifier(client.access)] = body
        client.write(asChunk: stream.isChunked) { buffer in body.withUnsafeBytes { SSEEncoder.append(data: $0, into: &buffer) } }
      }
      return false
    }
  }
}
