public import Core

/// The timing and behaviour of the gossip protocol. The defaults suit a local network.
public struct GossipSettings: Sendable {
  /// The time between two probes. Each probe checks one member.
  public var period = TimeSpan.seconds(1)
  /// How long to wait for a direct answer before sending indirect probes.
  public var pingTimeout = TimeSpan.milliseconds(500)
  /// How many other members are asked to probe the target.
  public var indirectProbes = 3
  /// The minimum time before a suspect is declared dead: this many periods, times log10 of the cluster's size.
  public var suspicionMultiplier = 4
  /// The maximum time is this many times the minimum. It applies while no other member confirms the suspicion.
  public var suspicionMaximumMultiplier = 6
  /// After this many independent confirmations, the minimum time applies.
  public var suspicionConfirmations = 3
  /// Each update is sent this many times log10 of the cluster's size.
  public var retransmitMultiplier = 4
  /// How often the complete state is exchanged with one other member.
  public var exchangePeriod = TimeSpan.seconds(30)
  /// How long a state exchange may take.
  public var exchangeTimeout = TimeSpan.seconds(10)
  /// How often a node that knows no other member, or an edge that knows no broker, asks for seed addresses.
  public var seedPeriod = TimeSpan.seconds(2)
  /// How long members are remembered after they died or left.
  public var deadMemberRetention = TimeSpan.seconds(24 * 3600)
  /// The time between two rounds of leave announcements.
  public var leavePeriod = TimeSpan.milliseconds(100)
  /// Turns on Lifeguard. Without it the protocol is plain SWIM: fixed suspicion time, no local health score, no nacks,
  /// and suspects are not told directly.
  public var usesLifeguard = true

  public init() {}
}

/// Limits that hold for any input.
public enum GossipLimits {
  /// The largest encrypted datagram. It fits into an Ethernet frame and leaves space for tunnel headers.
  public static let packet = 1400
  /// The largest packet before encryption.
  public static let plainPacket = packet - SealedPacket.overhead
  /// The largest encoded profile.
  public static let profile = 512
  /// The number of known members, including dead ones.
  public static let members = 4096
  /// The largest state that is sent in one direction.
  public static let state = 4 << 20
  /// The number of simultaneous pings on behalf of other members.
  public static let relays = 256
  /// The number of simultaneous state exchanges and TCP pings.
  public static let streams = 16
  /// The number of seeds that one call of `join` contacts.
  public static let seeds = 16
}
