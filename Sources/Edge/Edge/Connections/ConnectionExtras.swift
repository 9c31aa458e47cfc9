internal import Core
internal import Reading

/// What a connection needs only while it is busy, and what only few connections need.
final class ConnectionExtras {
  /// When a client last read something, and how many sent bytes it had not yet received at the last check.
  typealias Progress = (at: Instant, unacknowledgedBytes: Int)

  /// Received bytes that cannot be decoded yet.
  var input = ByteBuffer()
  fileprivate var progress: Progress?
  @OnDemand fileprivate var consumer: ConsumerBinding?
  fileprivate var pendingConsumerRequest: PendingConsumerRequest?
  fileprivate var presence: ConnectionPresence?
  fileprivate var ownAudience: Audience?

  fileprivate var isUnused: Bool {
    input.isEmpty && progress == nil && consumer == nil && pendingConsumerRequest == nil && presence == nil && ownAudience == nil
  }
}

extension Connection {
  @inline(__always) func changeExtras(_ change: (ConnectionExtras) -> Void) {
    let extras = extras ?? ConnectionExtras()
    change(extras)
    self.extras = extras.isUnused ? nil : extras
  }

  var undecodedBytes: Int { if let extras { extras.input.count } else { 0 } }

  /// Set while the connection is in `blockedConnections`.
  var progress: ConnectionExtras.Progress? {
    get { extras?.progress }
    set { changeExtras { $0.progress = newValue } }
  }

  /// The durable consumer whose cursor this connection advances.
  var consumer: ConsumerBinding? {
    get { extras?.consumer }
    set { changeExtras { $0.consumer = newValue } }
  }

  /// The consumer request that the client waits for.
  var pendingConsumerRequest: PendingConsumerRequest? {
    get { extras?.pendingConsumerRequest }
    set { changeExtras { $0.pendingConsumerRequest = newValue } }
  }

  /// The audience of a client with many subscriptions, whether or not it is a member at the moment.
  var ownAudience: Audience? {
    get { extras?.ownAudience }
    set { changeExtras { $0.ownAudience = newValue } }
  }

  /// The topics that the client has entered or watches.
  var presence: ConnectionPresence? {
    get { extras?.presence }
    set { changeExtras { $0.presence = newValue } }
  }
}
