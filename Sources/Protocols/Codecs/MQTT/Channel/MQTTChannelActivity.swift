internal import Core

/// The packets of a channel that are in progress, and its topic aliases. Most clients are idle most of the time, and
/// have none.
final class MQTTChannelActivity {
  var incoming = MQTTIncomingMessages()
  var incomingAliases = MQTTIncomingAliases()
  var requests = MQTTIncomingRequests()
  var order = MQTTActionOrder()
  var outgoing = MQTTOutgoingMessages()
  var outgoingAliases = MQTTOutgoingAliases(limit: 0)
  /// See `MQTTChannel.waitsForLimit`.
  var closesAt: RunningInstant?
  /// Whether a message was left unacknowledged. Acknowledgements must be sent in order, so no later message gets one.
  var withholdsAcknowledgements = false

  /// Waiting actions count as messages or requests without an answer.
  var isIdle: Bool {
    incoming.unansweredCount == 0 && incoming.unreleased.isEmpty && requests.count == 0 && outgoing.count == 0
      && incomingAliases.isEmpty && outgoingAliases.isEmpty && closesAt == nil && outgoing.doubtfulIdentifiers == 0
  }

  /// Whether so much is unanswered that the client must wait.
  func exceeds(messages: Int, bytes: Int, requests: Int) -> Bool {
    incoming.unansweredCount >= messages || incoming.unansweredBytes >= bytes || self.requests.count >= requests
  }
}

extension MQTTChannel {
  /// The activity, which is created if there is none.
  var active: MQTTChannelActivity {
    @inline(__always) mutating get { activity ?? beginActivity() }
  }

  /// The memory of the aliases that the client has defined.
  public var aliasBytes: Int { activity?.incomingAliases.bytes ?? 0 }

  private mutating func beginActivity() -> MQTTChannelActivity {
    let new = MQTTChannelActivity()
    new.outgoing.begin(quota: Int(sendQuota), most: settings.maximumInFlight)
    new.outgoing.resume([], next: idleNextIdentifier)
    new.outgoingAliases = MQTTOutgoingAliases(limit: Int(outgoingAliasLimit))
    activity = new
    return new
  }

  /// Frees the memory for packets in progress if there are none. It changes nothing else, so you can call it at any
  /// time.
  public mutating func releaseIdleMemory() {
    guard activity?.isIdle == true else { return }
    idleNextIdentifier = nextPacketIdentifier
    activity = nil
  }
}
