internal import Clocks
internal import Core
internal import Hosting
public import Wire

/// An accepted link on its way from the port of one event loop to that of another. Only one of them has it at any
/// time, which makes `@unchecked Sendable` correct.
public final class MovingLink: @unchecked Sendable {
  fileprivate let stream: any LinkStream
  fileprivate let address: SocketAddress
  fileprivate let hello: NodeHello?
  fileprivate let level: FormatLevel
  /// It has this node's hello, which is not sent yet.
  fileprivate var channel: LinkChannel?

  fileprivate init(_ connection: LinkConnection) {
    stream = connection.stream
    address = connection.address
    hello = connection.hello
    level = connection.level
    channel = connection.channel.take()
  }
}

/// The port of the first event loop decides who may link. The port of another loop can then do the work of the link.
///
/// ```
///   first loop    accepted ─ handshake ─ hello ─ linked ─ handOver                     handedOverLinkEnded
///                                                            │                                 ▲
///   other loop                                             adopt ─ messages ─ unlinked ────────┘
/// ```
extension LinkPort {
  /// Gives up a link that was just accepted. Call it within `LinkHost.linked`: the other node waits for this node's
  /// hello then, so nothing else has been received. The host gets no `unlinked` from this port.
  public func handOver(_ id: ConnectionID) -> MovingLink {
    guard let connection = connections[id.key], connection.isAccepted, connection.phase == .linked else {
      preconditionFailure("only an accepted link that is open can move")
    }
    connection.isClosed = true
    loop.cancel(connection.timer)
    connections.remove(connection.key)
    if let node = connection.hello?.node { incoming[node] = nil }
    connection.stream.unwatch()
    defer { updateBudget(of: connection) }
    return MovingLink(connection)
  }

  /// Continues a link of another port. The host gets its messages and its `unlinked`, but no `linked`. Returns nil if the
  /// link has ended instead.
  public func adopt(_ link: MovingLink) -> ConnectionID? {
    network.adopt(link.stream)
    guard !isClosing else {
      link.stream.close()
      return nil
    }
    let connection: LinkConnection
    // The problem was reported, and the other node retries.
    do throws(LinkStreamError) { connection = try addConnection(link.stream, .accepted, link.address) } catch {
      return nil
    }
    connection.channel = link.channel.take()
    connection.hello = link.hello
    connection.level = link.level
    connection.phase = .linked
    connection.linkedSince = now
    if let node = link.hello?.node { incoming[node] = connection.key }
    setTimer(connection, after: settings.pingPeriod)
    updateBudget(of: connection)
    scheduleWrite(connection)
    return connection.id
  }

  /// Until this call, no other process with the same identity is admitted.
  public func handedOverLinkEnded(_ hello: NodeHello) { admission.linkClosed(hello) }
}
