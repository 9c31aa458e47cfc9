internal import Configuration
internal import Core
internal import Links
internal import ShardAPI
internal import Synchronization
internal import Wire

/// A link that another node has opened, and on which its event loops can use this node's shards. All event loops of this
/// node share the object.
final class AcceptedLink: Sendable {
  let hello: NodeHello
  /// The link as the port of the first event loop has accepted it.
  let peer: LinkPeer
  /// The event loop that reads, decrypts, encodes and writes for this link.
  let loop: Int
  /// No other open link has it. It is never 0.
  let number: UInt16
  private let replaced = Atomic(false)

  init(_ hello: NodeHello, connection: ConnectionID, loop: Int, number: UInt16) {
    self.hello = hello
    peer = LinkPeer(node: hello.node, connection: connection, roles: hello.roles, dialled: false)
    self.loop = loop
    self.number = number
  }

  /// Whether the node has opened a newer link, which can be on another event loop. The shards then ignore the requests
  /// of this one. Otherwise a loop that was stalled could pass on old publishes after newer ones.
  var isReplaced: Bool { replaced.load(ordering: .acquiring) }

  func markReplaced() { replaced.store(true, ordering: .releasing) }

  /// The address by which the shards know an event loop of the other node. So they need not know where an edge runs.
  /// Nil for a loop that no node can have: each costs the shards a feed, so one node must not get ever more.
  ///
  ///     16 bits: the link's number    8 bits: the link's loop on this node    8 bits: the loop on the other node
  func address(of remoteLoop: Int) -> EdgeLoopID? {
    assert(ServeOption.Bounds.loopCount.upperBound <= 256, "the number of an event loop must fit into a byte")
    guard remoteLoop < ServeOption.Bounds.loopCount.upperBound else { return nil }
    return EdgeLoopID(UInt32(number) << 16 | UInt32(loop) << 8 | UInt32(remoteLoop))
  }
}

/// The parts of `AcceptedLink.address`.
extension EdgeLoopID {
  var linkNumber: UInt16 { UInt16(value >> 16) }
  var loopOfLink: Int { Int(value >> 8 & 0xff) }
  var remoteLoop: Int { Int(value & 0xff) }
}

/// What the first event loop wants from the loop that has a link.
enum LinkOrder: Sendable {
  case adopt(MovingLink)
  /// See `LinkPort.answer` and `LinkPort.offer`.
  case answer(NodeMessage)
  case offer(NodeMessage, bytes: Int)
  case close(because: String)
}
