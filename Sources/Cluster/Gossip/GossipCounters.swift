/// What the gossip protocol has done since the node started, for metrics.
public struct GossipCounters: Sendable, Equatable {
  public var packetsReceived = 0
  public var packetsSent = 0
  public var streamsOpened = 0
  public var probes = 0
  public var probesFailed = 0
  /// Probes that were answered over TCP only. If this grows, UDP packets do not get through.
  public var streamAcks = 0
  /// How often this node had to refute a claim that it is suspect or dead.
  public var refutations = 0
  public var exchanges = 0
  /// Members that were ignored because the member table is full.
  public var membersRefused = 0
  public var relaysRefused = 0

  // Rejected packets and streams, by reason.
  public var refusedMalformed = 0
  public var refusedVersion = 0
  public var refusedKind = 0
  public var refusedCluster = 0
  public var refusedMisdirected = 0
  public var refusedProfile = 0
  public var refusedUnexpected = 0

  public var refused: Int {
    refusedMalformed + refusedVersion + refusedKind + refusedCluster + refusedMisdirected + refusedProfile
      + refusedUnexpected
  }

  mutating func count(_ refusal: GossipError) {
    switch refusal {
    case .tooLong, .truncated, .trailingBytes: refusedMalformed += 1
    case .unknownVersion: refusedVersion += 1
    case .unknownForm, .unknownKind: refusedKind += 1
    case .foreignCluster, .restoredCluster, .otherClusterName, .uninvited: refusedCluster += 1
    case .misdirected: refusedMisdirected += 1
    case .malformedProfile: refusedProfile += 1
    case .unexpected: refusedUnexpected += 1
    }
  }
}
