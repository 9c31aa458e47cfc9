public import Core
public import EdgeKit
internal import Failures
internal import ShardAPI

/// Adds a `WebhookService` to each event loop.
public struct WebhookPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(WebhookService(registry))
    registry.receive[.feature(.webhooks)] = service.receive
    registry.everySecond.append(service.saveProgress)
    registry.reports.append(service.report)
  }
}

/// Runs the webhooks that the leader of shard 0 assigns to this event loop, and stores their progress.
public final class WebhookService {
  /// The most requests of one webhook at once. Each needs a thread and a connection.
  private static let maximumRequests = 64
  /// The most concurrent requests for dead-lettered messages that administrators resend.
  private static let maximumRepeats = 8

  unowned let edge: EdgeContext
  let authority: any NodeAuthority
  let transport: Transport
  let formats: WebhookFormats
  let failures: FailureService
  private var repeats = 0
  var counters = (accepted: 0, failed: 0, gaps: 0)
  private var runners: [WebhookRunner] = []
  private var assignment = WebhookAssignment(term: 0, webhooks: [])

  init(_ registry: Registry) {
    edge = registry.edge
    authority = registry.actAsNode()
    transport = registry.transport("webhook")
    formats = registry.add(WebhookFormats())
    failures = registry.service()
  }

  /// The webhooks have equal shares, so that receivers that hang take nothing from the others.
  var requestsPerWebhook: Int {
    max(1, min(Self.maximumRequests, edge.settings.outgoingRequests / max(1, runners.count)))
  }

  fileprivate func receive(_ reply: ShardReply) -> Bool {
    // The answer to a save changes nothing: the next assignment shows what is stored, and the save is repeated if it
    // has failed.
    guard let assignment = reply.pushed(as: WebhookAssignment.self)?.value else {
      return FeatureAnswer<WebhookAnswer>(reply) != nil
    }
    self.assignment = assignment
    updateRunners()
    for (runner, stored) in zip(runners, assignment.webhooks) where stored.name == assignment.skipping {
      runner.skip(stored.progress.lastFailure)
    }
    return true
  }

  /// Posts one message once from this node, independently of the webhook's queue.
  public func post(
    _ record: Bytes, at position: Position, to webhook: Webhook, then: @escaping (Result<Void, Problem>) -> Void
  )
    throws(Problem)
  {
    guard !webhook.isHeld else {
      throw Problem(
        .conflict,
        "The webhook is held, so nothing was posted. First release it with 'tidings webhooks release \(webhook.name)'.")
    }
    guard repeats < Self.maximumRepeats else {
      throw Problem(
        .tooManyRequests, "This node is already resending \(repeats) messages. Try again when one has finished.")
    }
    let start = Cursor(cluster: edge.settings.cluster)
    let posts = record.withRecord { WebhookPost.all(of: $0, at: position, after: start, edge, formats[webhook.format]) }
    guard !posts.isEmpty else {
      throw Problem(.conflict, "The format '\(webhook.format)' of this webhook does not post this message.")
    }
    let request = try posts.request(to: webhook, formats, at: edge.wallTime)
    let poster = edge.node.webPoster(to: webhook.url)
    repeats += 1
    poster.post(request.body, headers: request.headers) { [self] result in
      repeats -= 1
      poster.close()
      then(result)
    }
  }

  private func updateRunners() {
    // A node that drains hands the shard to another broker, and waits until it has no clients.
    let webhooks = edge.isDraining ? [] : assignment.webhooks
    var former = Dictionary(runners.map { ($0.webhook.name, $0) }) { first, _ in first }
    let assigned = webhooks.map { webhook in
      guard let runner = former[webhook.name], runner.webhook.revision == webhook.revision, runner.isRunning else {
        return WebhookRunner(webhook, self)
      }
      former[webhook.name] = nil
      return runner
    }
    for runner in exchange(&runners, with: assigned) where former[runner.webhook.name] != nil { runner.stop() }
  }

  fileprivate func saveProgress() {
    updateRunners()
    for (runner, stored) in zip(runners, assignment.webhooks) {
      runner.runMaintenance()
      guard let progress = runner.progress(toReplace: stored.progress) else { continue }
      let save = WebhookOperation.save(name: stored.name, revision: stored.revision, term: assignment.term, progress)
      edge.ask(Webhook.shard, Ticket(.feature(.webhooks), edge.requestNumbers.next()), .webhook(save), paidBy: .node)
    }
  }

  fileprivate func report(into report: inout PluginReport) {
    for (result, count) in [("accepted", counters.accepted), ("failed", counters.failed)] {
      report.count(
        "tidings_webhook_attempts_total", "Attempts to post a message to a webhook.", count, label: ("result", result))
    }
    report.count(
      "tidings_webhook_gaps_total", "Times that retention deleted messages before a webhook had posted them.",
      counters.gaps)
    report.notices += runners.filter(\.keepsFailing).map {
      "the webhook '\($0.webhook.name)' keeps failing; see 'tidings webhooks show \($0.webhook.name)'"
    }
    report.notices += runners.map(\.webhook).filter(\.isHeld).map {
      "the webhook '\($0.name)' is held since a restore; to let it post, run 'tidings webhooks release \($0.name)'"
    }
  }
}
