internal import Clocks
public import Core
public import Hosting
internal import Wire

extension LinkPort {
  // MARK: Accepting connections

  /// Handles a connection that was accepted on the cluster port.
  public func accepted(_ stream: any LinkStream, from address: SocketAddress) {
    counts.accepted += 1
    guard !isClosing else { return stream.close() }
    if unidentified.count >= settings.maximumUnidentified, let oldest = unidentified.first.flatMap({ connections[$0] })
    {
      counts.unidentifiedDropped += 1
      report(
        .tooManyUnidentified, oldest,
        "\(unidentified.count) connections to the cluster port have not identified themselves, so the oldest ones are closed. "
          + "Something is scanning or flooding this port. Only nodes of the cluster should reach it.")
      close(oldest, "too many connections have not identified themselves")
    }
    let connection: LinkConnection
    // The problem was reported, and the other node retries.
    do throws(LinkStreamError) { connection = try addConnection(stream, .accepted, address.unmapped) } catch { return }
    unidentified.append(connection.key)
    followStream(connection)
    read(connection)
  }

  // MARK: Opening links

  /// Opens a link to this node and keeps it open. If the address has changed, the link moves to the new one. The name
  /// is used to report problems.
  public func connect(to node: NodeID, at address: SocketAddress, name: String = "") {
    guard !isClosing else { return }
    if let key = dialByNode[node], let dial = dials[key] {
      dial.name = name
      guard dial.address != address else { return }
      dial.address = address
      dial.failures = 0
      let oldConnection = dial.connection.flatMap { connections[$0] }
      dial.connection = nil
      loop.cancel(dial.timer)
      if let oldConnection { close(oldConnection, "the node moved to \(address)") }
      // The host was notified of the end and may have called `connect` or `disconnect`.
      guard dials[key] === dial, dial.connection == nil else { return }
      loop.cancel(dial.timer)
      return openConnection(dial)
    }
    let dial = Dial(node: node, name: name, address: address)
    dial.key = dials.insert(dial)
    dialByNode[node] = dial.key
    openConnection(dial)
  }

  /// The node is known to answer again, so the delay before the next attempt ends now.
  public func reconnectNow(to node: NodeID) {
    guard !isClosing, let key = dialByNode[node], let dial = dials[key] else { return }
    dial.failures = 0
    guard dial.connection == nil else { return }
    loop.cancel(dial.timer)
    openConnection(dial)
  }

  /// Closes the link to this node and does not reopen it.
  public func disconnect(from node: NodeID) {
    guard let key = dialByNode.removeValue(forKey: node), let dial = dials.remove(key) else { return }
    loop.cancel(dial.timer)
    if let connection = dial.connection.flatMap({ connections[$0] }) {
      close(connection, "the link is no longer needed")
    }
  }

  func openConnection(_ dial: Dial) {
    counts.dials += 1
    do throws(LinkStreamError) {
      dial.connection = try addConnection(network.connect(to: dial.address), .dialled(dial), dial.address).key
    } catch {
      scheduleRetry(dial, "\(error)", waitsLongest: false)
    }
  }

  /// Schedules the next attempt after a failed attempt or a closed link. The delay is random, so that nodes that lost
  /// the same peer do not reconnect at the same time.
  func scheduleRetry(_ dial: Dial, _ problem: String, waitsLongest: Bool) {
    dial.connection = nil
    dial.problem = problem
    guard dials[dial.key] === dial, !isClosing else { return }
    var maximum = settings.maximumBackoff
    if !waitsLongest {
      let doubled = settings.minimumBackoff.nanoseconds << Int64(min(dial.failures, 20))
      maximum = min(maximum, TimeSpan(nanoseconds: doubled))
    }
    dial.failures += 1
    // A permanent problem is never retried immediately.
    let minimum = waitsLongest ? maximum.nanoseconds / 2 : 0
    let wait = minimum + Int64(generator.below(Int(max(1, maximum.nanoseconds - minimum))))
    dial.timer = loop.schedule(
      TimerKey(PollToken(kind: Self.dialTimer, dial.key).rawValue), at: now + TimeSpan(nanoseconds: wait))
  }

  // MARK: Gossip requests

  func requestGossip(_ address: SocketAddress, ticket: UInt64, _ request: Bytes) {
    counts.gossipRequests += 1
    func fail(_ text: String) { gossip?.handleAnswer(ticket, .failure(GossipRequestError(text: text))) }
    guard !isClosing else { return fail("this node is stopping") }
    do throws(LinkStreamError) {
      _ = try addConnection(network.connect(to: address), .gossipRequest(ticket: ticket, request), address)
    } catch {
      fail("\(error)")
    }
  }

  // MARK: Connecting

  func addConnection(
    _ stream: any LinkStream, _ purpose: LinkConnection.Purpose, _ address: SocketAddress
  ) throws(LinkStreamError) -> LinkConnection {
    let key = connections.insert { key in
      LinkConnection(key: key, stream: stream, purpose: purpose, address: address, now: now)
    }
    guard let connection = connections[key] else { preconditionFailure("the connection was just added") }
    do throws(LinkStreamError) {
      try stream.watch(PollToken(kind: Self.connectionKind, key))
    } catch {
      connections.remove(key)
      stream.close()
      report(
        .socketError, connection,
        "The kernel cannot watch a socket of the cluster port, so a connection was closed: \(error).")
      throw error
    }
    setTimer(connection, after: settings.connectTimeout)
    return connection
  }

  /// Moves a new connection to the phase that its stream has reached, and sends the first message.
  func followStream(_ connection: LinkConnection) {
    if connection.phase == .connecting, connection.stream.state != .connecting {
      connection.phase = .handshake
      if case .gossipRequest = connection.purpose {
        setTimer(connection, after: settings.gossipTimeout)
      } else {
        setTimer(connection, after: settings.handshakeTimeout)
      }
    }
    guard connection.phase == .handshake, connection.stream.state == .open else { return }
    connection.channel = LinkChannel()
    connection.phase = .greeting
    switch connection.purpose {
    case .accepted: break
    case .dialled: enqueue(.hello(own), on: connection)
    case .gossipRequest(let ticket, let request): enqueue(.gossipRequest(ticket: ticket, request), on: connection)
    }
  }

  func handleUnreachable(_ connection: LinkConnection, _ problem: String) {
    if connection.dial != nil {
      report(
        .unreachable, connection,
        "Cannot reach \(describe(connection)) (\(problem)). This node keeps retrying. If that node is running, "
          + "check its --cluster address and the network in between.")
    }
    close(connection, problem)
  }

  func setTimer(_ connection: LinkConnection, after span: TimeSpan) {
    loop.cancel(connection.timer)
    connection.timer = loop.schedule(
      TimerKey(PollToken(kind: Self.connectionKind, connection.key).rawValue), at: now + span)
  }
}
