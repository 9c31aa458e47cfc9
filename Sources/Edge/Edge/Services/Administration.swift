internal import Access
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Computes its answers when an administrator asks, so that clients need no memory for them.
struct Administration: AdministrationCommands {
  func record(_ command: String, by administrator: Client) {
    let access = administrator.access
    let account = administrator.account
    // Each owner has a limit on the audit topic. The commands of administrators have no owner, and are always stored.
    let owner: Owner = administrator.isAdministrator ? .implicit : account.messageOwner
    administrator.connection.edge.access.record(
      .command, user: access.identity.user, command, owner: owner, paidBy: account)
  }

  func disconnect(_ client: Client) {
    let connection = client.connection
    connection.endAccess(.disconnected)
    if connection.acceptsProtocol { connection.closeWhenSent() }
  }

  private func streamFilters(of connection: Connection) -> [Filter] {
    connection.audience?.filters ?? connection.reader?.filters ?? connection.status.filter.map { [$0] } ?? []
  }

  func filters(of client: Client, atMost limit: Int) -> (count: Int, filters: [Filter]) {
    let connection = client.connection
    // An own audience can have very many filters, which must not be copied.
    if let own = connection.ownAudience?.own {
      let others = connection.subscriber?.otherFilters ?? []
      return (
        own.all.count + others.count,
        Array((own.all.prefix(limit).sorted { $0.bytes.precedes($1.bytes) } + others).prefix(limit))
      )
    }
    let filters = connection.subscriptionSet?.filters.distinct ?? streamFilters(of: connection)
    return (filters.count, Array(filters.prefix(limit)))
  }

  func isSubscribed(_ client: Client, to topic: Topic) -> Bool {
    let connection = client.connection
    return topic.bytes.withUnsafeBytes { topic in
      guard let subscriptionSet = connection.subscriptionSet else {
        return streamFilters(of: connection).contains { $0.matches(topic) }
      }
      // A reader uses the index of a client with many subscriptions.
      return LogReader(cursors: subscriptionSet.cursors).interest(in: topic) != .nothing
        || subscriptionSet.subscriber.otherFilters.contains { $0.matches(topic) }
    }
  }

  func sentPositions(of client: Client) -> [Position] { client.connection.sentPositions }

  func lag(of client: Client) -> (entries: Int, bytes: Int, isBeforeRestore: Bool) {
    let connection = client.connection
    let unsent = connection.output.pendingBytes
    if let audience = connection.audience {
      return (0, unsent + Int(clamping: audience.stream.end - audience.members[connection.memberIndex].position), false)
    }
    guard let reader = connection.reader, !reader.isParked else { return (0, unsent, false) }
    let distances = connection.positions(onlyKnown: true).map {
      LogDistance(from: $0.offset, to: connection.feeds[$0.shard].upTo, in: client.context.clusterSettings)
    }
    let entries = distances.reduce(0) { $0 + Int(UInt32(clamping: $1.entries)) }
    return (entries, unsent + reader.heldBytes, distances.contains(where: \.crossesRestore))
  }
}
