internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// The fields that a connection needs only while it is busy, or that only few connections need. Idle connections save
/// this memory.
final class ConnectionExtras {
  /// When a client last read something, and how many sent bytes it had not yet received at the last check.
  typealias Progress = (at: RunningInstant, unacknowledgedBytes: Int)

  /// Received bytes that cannot be decoded yet.
  var input = ByteBuffer()
  /// How many bytes at its end the protocol has not been given yet.
  var unseenBytes = 0
  fileprivate var keptBytes = 0
  var reserved: Reservation.Total?
  /// How many of the clients that this connection carries are no longer pending, and how many are servers.
  var carried = (established: 0, servers: 0)
  fileprivate var signInDeadline: SignInDeadline?
  /// Whether the connection is in a line of `InputTurns`, and what has happened to its socket meanwhile.
  var isWaitingForTurn = false
  var eventsAfterInput = SocketEvents()
  fileprivate var progress: Progress?
  /// Requests to the shards that wait for their replies, oldest first.
  var questions = Queue<Question>()
  /// Work that waits for the turn of the client's user, and the memory that it holds.
  var waitingWork: [(bytes: Int, work: () -> Void)] = []
  @OnDemand fileprivate var storedCursor: StoredCursor?
  fileprivate var grants: HeldGrants?
  fileprivate var waitingPoll: Reader?
  fileprivate var ownAudience: Audience?
  fileprivate var unstoredBacklog: UnstoredBacklog?
  fileprivate var disconnectReason: DisconnectReason?

  fileprivate var isUnused: Bool {
    input.isEmpty && progress == nil && questions.isEmpty && storedCursor == nil && waitingPoll == nil
      && ownAudience == nil && unstoredBacklog == nil && disconnectReason == nil && !isWaitingForTurn
      && waitingWork.isEmpty && grants == nil && keptBytes == 0 && reserved == nil && signInDeadline == nil
      && carried.established == 0
  }
}

extension Connection {
  @inline(__always) func changeExtras(_ change: (ConnectionExtras) -> Void) {
    let extras = extras ?? ConnectionExtras()
    change(extras)
    self.extras = extras.isUnused ? nil : extras
  }

  var undecodedBytes: Int { if let extras { extras.input.count } else { 0 } }
  var unseenBytes: Int { if let extras { min(extras.unseenBytes, extras.input.count) } else { 0 } }
  var isWaitingForTurn: Bool { if let extras { extras.isWaitingForTurn } else { false } }

  /// The input that the protocol has consumed and not released.
  var keptBytes: Int {
    get { if let extras { extras.keptBytes } else { 0 } }
    set { if newValue != keptBytes { changeExtras { $0.keptBytes = newValue } } }
  }

  var signInDeadline: SignInDeadline? {
    get { extras?.signInDeadline }
    set { if newValue != nil || extras != nil { changeExtras { $0.signInDeadline = newValue } } }
  }

  /// Set while the connection is in `blockedConnections`.
  var progress: ConnectionExtras.Progress? {
    get { extras?.progress }
    set { changeExtras { $0.progress = newValue } }
  }

  /// The stored cursor of the only subscription, while the client is a member of an audience.
  var storedCursor: StoredCursor? {
    get { extras?.storedCursor }
    set { changeExtras { $0.storedCursor = newValue } }
  }

  /// Nil if the client holds no grant for a topic.
  var grants: HeldGrants? {
    get { extras?.grants }
    set { changeExtras { $0.grants = newValue } }
  }

  /// The reader of a poll that waits for its first message.
  var waitingPoll: Reader? {
    get { extras?.waitingPoll }
    set { changeExtras { $0.waitingPoll = newValue } }
  }

  /// Nil if no unstored message waits for the client's reader.
  var unstoredBacklog: UnstoredBacklog? {
    get { extras?.unstoredBacklog }
    set { changeExtras { $0.unstoredBacklog = newValue } }
  }

  /// The audience of a client with many subscriptions, whether or not it is a member at the moment.
  var ownAudience: Audience? {
    get { extras?.ownAudience }
    set { changeExtras { $0.ownAudience = newValue } }
  }

  var disconnectReason: DisconnectReason? {
    get { extras?.disconnectReason }
    set { if newValue != disconnectReason { changeExtras { $0.disconnectReason = newValue } } }
  }
}
