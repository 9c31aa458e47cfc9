internal import Core
internal import Links
internal import Wire

/// The first event loop's list of all links that other nodes have opened. It gives each edge's link to the event loop
/// that has the fewest, so that the work for many edges can use many processors. The links of brokers stay here.
///
/// The services of the cluster reach every accepted link through this list, whichever loop has it.
final class AcceptedLinks {
  /// Oldest first. A link stays until its event loop has reported its end.
  private(set) var all: [AcceptedLink] = []
  /// Those of `all` that another event loop has. An announcement looks up every edge here.
  private var handedOver: [ConnectionID: AcceptedLink] = [:]
  private unowned let nodeLoop: NodeLoop
  private let links: LinkPort
  private var lastNumber: UInt16 = 0

  init(of links: LinkPort, on nodeLoop: NodeLoop) {
    self.links = links
    self.nodeLoop = nodeLoop
  }

  /// Call this within `LinkHost.linked`.
  func add(_ hello: NodeHello, connection: ConnectionID) {
    for older in all where older.hello.node == hello.node {
      older.markReplaced()
      close(older.peer.connection, because: "the node opened a new link")
    }
    let link = AcceptedLink(hello, connection: connection, loop: chooseLoop(for: hello), number: nextNumber())
    all.append(link)
    guard link.loop != 0 else {
      nodeLoop.edgeLinks?.add(link, as: connection)
      return
    }
    handedOver[connection] = link
    // The last requests of an earlier link can still be in this loop's outbox.
    nodeLoop.flushMailboxes()
    nodeLoop.send(.linkOrder(link, .adopt(links.handOver(connection))), to: link.loop)
  }

  private func chooseLoop(for hello: NodeHello) -> Int {
    // With two loops, the wake-ups between them cost about 20 % more processor time, and leave no processor to gain.
    guard nodeLoop.plan.hasShards, nodeLoop.plan.loopCount > 2, !hello.roles.contains(.broker) else { return 0 }
    var counts = [Int](repeating: 0, count: nodeLoop.plan.loopCount)
    for link in all { counts[link.loop] += 1 }
    return counts.indices.filter { !nodeLoop.isStalled(loop: $0) }.min { counts[$0] < counts[$1] } ?? 0
  }

  /// A number is used again after 65,535 links. The shards have long forgotten it then.
  private func nextNumber() -> UInt16 {
    repeat { lastNumber &+= 1 } while lastNumber == 0 || all.contains { $0.number == lastNumber }
    return lastNumber
  }

  func remove(_ connection: ConnectionID) {
    guard let index = all.firstIndex(where: { $0.peer.connection == connection }) else { return }
    let link = all.remove(at: index)
    handedOver[connection] = nil
    if link.loop == 0 { _ = nodeLoop.edgeLinks?.remove(connection) } else { links.handedOverLinkEnded(link.hello) }
  }

  // MARK: Sending

  // These methods also work for the links that this node has opened.

  func answer(_ message: NodeMessage, on connection: ConnectionID) {
    if !forward(.answer(message), to: connection) { links.answer(message, on: connection) }
  }

  /// Returns false if the message is known to be dropped.
  @discardableResult
  func offer(_ message: NodeMessage, bytes: Int, on connection: ConnectionID) -> Bool {
    forward(.offer(message, bytes: bytes), to: connection) || links.offer(message, bytes: bytes, on: connection)
  }

  func close(_ connection: ConnectionID, because reason: String) {
    if !forward(.close(because: reason), to: connection) { links.close(link: connection, because: reason) }
  }

  /// Returns false unless another event loop has the link.
  private func forward(_ order: LinkOrder, to connection: ConnectionID) -> Bool {
    guard let link = handedOver[connection] else { return false }
    nodeLoop.send(.linkOrder(link, order), to: link.loop)
    return true
  }
}
