internal import Core

/// One message inside a packet or a state.
enum GossipMessage: Hashable, Sendable {
  /// Asks `target` to reply with an `ack` that has the same sequence number.
  case ping(sequence: UInt32, target: NodeID)
  /// Asks the receiver to ping `target` and to forward the answer.
  case pingRequest(sequence: UInt32, target: NodeID, address: GossipAddress)
  case ack(sequence: UInt32)
  /// Reports that the target of a `pingRequest` has not answered yet. It shows that the helper itself works.
  case nack(sequence: UInt32)
  case claim(Claim)
}

/// A statement about the status of a member. A later incarnation wins; within one incarnation, the worse status wins.
struct Claim: Hashable, Sendable {
  var status: MemberStatus
  var subject: NodeID
  var incarnation: UInt64
  /// The node that reports the member as silent. Unused for the statuses `alive` and `left`.
  var reporter = NodeID(0)
  /// Used only for the status `alive`: the address, and the range of the packet that contains the profile.
  var address = GossipAddress(high: 0, low: 0, port: 0)
  var profile = 0..<0
}

/// The status of a member, from best to worst.
public enum MemberStatus: UInt8, Sendable, Comparable, CaseIterable {
  case alive = 0
  case suspect = 1
  case dead = 2
  case left = 3

  public static func < (a: MemberStatus, b: MemberStatus) -> Bool { a.rawValue < b.rawValue }

  /// Whether the member is probed, counted and sent updates.
  public var isLive: Bool { self <= .suspect }
}
