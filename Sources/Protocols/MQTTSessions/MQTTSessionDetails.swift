public import Core
internal import MQTT

/// The fields of `MQTTSessionPersistence` that only a persistent session needs. They are allocated on the first write,
/// to keep other sessions small.
final class MQTTSessionDetails {
  var lastSave: UInt64 = 0
  fileprivate var savedAt: Instant = .zero
  fileprivate var filterNumbers: [Bytes: Int] = [:]
  @OnDemand fileprivate var held: MQTTSessionPersistence.Held
  fileprivate var numbers: [UInt16: UInt64] = [:]
  fileprivate var lastNumber: UInt64 = 0
  fileprivate var possiblyPublished: Set<UInt16> = []
  fileprivate var redeliveries: [MQTTRedelivery] = []
  fileprivate var redeliveryRequest: UInt32?
  fileprivate var pendingGaps: [(gap: MQTTSessionProgress.Gap, behind: UInt64?)] = []
  fileprivate var possibleDuplicatesUntil = WallTime(milliseconds: 0)
}

extension MQTTSessionPersistence {
  func makeDetails() -> MQTTSessionDetails {
    if details == nil { details = MQTTSessionDetails() }
    return details.unsafelyUnwrapped
  }

  public var savedAt: Instant {
    get { details?.savedAt ?? .zero }
    _modify { yield &makeDetails().savedAt }
  }

  /// The numbers that the last save gave to the filters. The cursors refer to their subscriptions by these numbers.
  public internal(set) var filterNumbers: [Bytes: Int] {
    get { details?.filterNumbers ?? [:] }
    _modify { yield &makeDetails().filterNumbers }
  }

  var held: Held {
    get { details?.held ?? Held() }
    _modify { yield &makeDetails().held }
  }

  /// The numbers of the QoS 2 messages that the client has not released, by packet identifier.
  public var numbers: [UInt16: UInt64] {
    get { details?.numbers ?? [:] }
    _modify { yield &makeDetails().numbers }
  }

  public var lastNumber: UInt64 {
    get { details?.lastNumber ?? 0 }
    _modify { yield &makeDetails().lastNumber }
  }

  /// The packet identifiers of QoS 2 messages that an earlier connection may have published. These messages may be
  /// stored even if the shard refuses them now.
  var possiblyPublished: Set<UInt16> {
    get { details?.possiblyPublished ?? [] }
    _modify { yield &makeDetails().possiblyPublished }
  }

  /// Messages of an earlier connection that must be sent first, in this order. The client may have received some of
  /// them.
  public var redeliveries: [MQTTRedelivery] {
    get { details?.redeliveries ?? [] }
    _modify { yield &makeDetails().redeliveries }
  }

  public var redeliveryRequest: UInt32? {
    get { details?.redeliveryRequest }
    _modify { yield &makeDetails().redeliveryRequest }
  }

  /// Gap notices that the client may not have received, each with the first delivery after it.
  var pendingGaps: [(gap: MQTTSessionProgress.Gap, behind: UInt64?)] {
    get { details?.pendingGaps ?? [] }
    _modify { yield &makeDetails().pendingGaps }
  }

  /// QoS 0 messages up to this time may already have been delivered.
  public var possibleDuplicatesUntil: WallTime {
    get { details?.possibleDuplicatesUntil ?? WallTime(milliseconds: 0) }
    _modify { yield &makeDetails().possibleDuplicatesUntil }
  }
}
