internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Refusals, changes and commands: as counters, in the `RefusalLog`, and on a topic for administrators.
extension AccessService {
  /// `reason` is for administrators. `source` is for a client that has gone.
  func signInRefused(_ reason: String, _ key: SlotKey, user: String? = nil, from source: ClientSource? = nil) {
    counters.signInsRefused += 1
    refusedSignIns.add(reason, user: user)
    // The user that the connection has had so far may be somebody else behind the same proxy.
    if let connection = connections[key] { return connection.recordRefusal(.credentials, reason, user: user ?? "") }
    let address = source.flatMap { RemoteAddress(host: $0.text) } ?? .unknown
    edge.record(Refusal(.credentials, reason, client: ClientDescription(user: user, address: address)))
  }

  /// Records that nobody can tell at the moment whether the client's credentials are right.
  func unavailable(_ reason: String, _ connection: Connection) -> SignInResult {
    connection.recordRefusal(.unavailable, reason, user: "")
    return .unavailable(reason)
  }

  func requestRefused(_ reason: String, topic: Bytes, _ connection: Connection) {
    connection.recordRefusal(.forbidden, reason, topic: topic)
    counters.requestsRefused += 1
    let user = connection.access.identity.user
    let name = user.map { Bytes($0) }
    guard refusedRequests[name] != nil || refusedRequests.count < Refusals.maximumUsers else { return }
    refusedRequests[name, default: Refusals()].add(reason, user: user)
  }

  /// Many refusals become one report, so that nobody can fill the topic.
  func reportRefusals() {
    guard refusedSignIns.count > 0 || !refusedRequests.isEmpty, now >= nextReportAt else { return }
    nextReportAt = now + Refusals.reportInterval
    if refusedSignIns.count > 0 {
      record(
        .signInRefused, count: refusedSignIns.count, user: refusedSignIns.user, refusedSignIns.reason,
        owner: .refusalEvents)
    }
    for refusals in refusedRequests.values.sorted(by: { ($0.user ?? "") < ($1.user ?? "") }) {
      record(.requestRefused, count: refusals.count, user: refusals.user, refusals.reason, owner: .refusalEvents)
    }
    refusedSignIns = Refusals()
    refusedRequests.removeAll()
  }

  /// Publishes an event. The node's log contains what matters if no shard can store it.
  func record(
    _ kind: AccessEvent.Kind, count: Int = 1, user: String? = nil, _ detail: String, owner: Owner = .implicit,
    paidBy account: Account = .node
  ) {
    guard isEnforced else { return }
    let event = AccessEvent(kind, node: settings.nodeName, count: count, user: user, detail: detail)
    Authority(edge).publishEvent(
      kind.rawValue, on: AccessEvent.topic, event.payload, isStored: true, owner: owner, paidBy: account)
  }
}
