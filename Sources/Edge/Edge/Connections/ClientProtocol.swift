internal import Core
internal import Feeds
internal import JSON
internal import Reading

/// A protocol that clients speak. Each connection has an object of its own, unless the protocol keeps no state.
///
/// It is called with four events: input has arrived, all output has been sent, its timer has expired, and the connection has ended. It answers
/// with commands: it writes to the connection, publishes, subscribes, and sets its timer. It has no socket and no clock.
///
/// ```
///   socket ─▶ receive ─▶ ClientProtocol ─ publish, subscribe, … ─▶ EdgeReactor ─▶ shards
///   socket ◀─ write ◀────┘      ▲─ publishFinished, deliver, … ◀───┘
/// ```
///
/// No other code asks which protocol a connection speaks. To add one, see `docs/internals/adding-a-protocol.md`.
protocol ClientProtocol: AnyObject {
  /// What status and metrics call its clients.
  var transport: Transport { get }
  /// Whether an orchestrator checks the node through it. Some connections are reserved for that.
  var servesHealthChecks: Bool { get }

  // MARK: Events

  /// The node has reached its connection limit, and closes the socket after this call.
  func connectionRefused(_ socket: ClientSocket)
  func connectionStarted(_ connection: Connection)
  /// Handles input, and returns how many bytes it has consumed. The rest is passed again, with newer input after it.
  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int
  /// The client has received all output, and accepts more.
  func outputSent(_ connection: Connection)
  func timerFired(_ connection: Connection)
  /// The connection ends. Its subscriptions still exist.
  func connectionEnded(_ connection: Connection)

  // MARK: Input

  /// Whether input is processed at all. Otherwise it is discarded.
  var acceptsInput: Bool { get }
  /// Whether further input must wait, for example for a response.
  func isInputPaused(_ connection: Connection) -> Bool
  /// Everything that has arrived has been passed to `receive`.
  func inputHandled(_ connection: Connection)
  /// The client sends nothing more.
  func inputEnded(_ connection: Connection)
  /// The client has closed the connection completely.
  func clientDisconnected(_ connection: Connection)
  /// Nothing can be sent or received any longer.
  func socketFailed(_ connection: Connection)
  /// The memory that it holds for the client besides the connection's output, where that can be much more than the client has sent.
  var heldBytes: Int { get }

  // MARK: Closing

  /// Appends what must follow the last output.
  func finishOutput(_ connection: Connection)
  /// Asks the client to connect to another node.
  func drain(_ connection: Connection)
  /// Whether the client waits for nothing and can be disconnected without notice.
  func isIdle(_ connection: Connection) -> Bool
  /// Whether the connection keeps the memory of its output for the next response.
  var keepsOutputMemory: Bool { get }

  // MARK: Results

  /// The result of a message that was published with this number.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection)
  /// The result of an acknowledgement for a durable consumer.
  func acknowledgeFinished(_ number: UInt32, _ result: Result<[Consumer], ShardError>, _ connection: Connection)
  /// A request to a consumer begins or ends. Some protocols process no input in between.
  func setWaiting(_ isWaiting: Bool)
  /// Handles the reply to a read of its own. Returns false if the reply belongs to the reader.
  func handleRead(_ reply: ReadReply, _ connection: Connection) -> Bool
  /// The status of a durable stream that it has requested.
  func receive(_ reply: StreamReply, _ connection: Connection)

  // MARK: Subscriptions

  /// Nil if it has one subscription at most. A subscriber receives `SubscriptionEvent`s instead of the calls about starts, gaps, catching up, failed
  /// reads and revoked topics.
  var subscriber: (any Subscriber)? { get }
  /// Whether a reader may read for the client now.
  func canRead(_ connection: Connection) -> Bool
  /// Delivers a message for a reader. Returns false, and writes nothing, if the client accepts no more now.
  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool
  /// See `ReaderClient.deliverAll`.
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool
  /// Delivers a current value to a new subscription.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool
  /// Reports that some messages of a subscription no longer exist. `shardGap` is nil if the whole cursor is not valid here.
  func report(_ gap: SubscriptionGap, _ reader: Reader, _ connection: Connection)
  /// Tells the client where its new subscriptions start, as soon as that is known. Returns false if there is nothing to tell.
  func announceStart(_ reader: Reader, _ connection: Connection) -> Bool
  /// The reader has delivered everything that exists.
  func caughtUp(_ reader: Reader, _ connection: Connection)
  /// The response accepts no more messages.
  func responseFilled(_ reader: Reader, _ connection: Connection)
  func readFailed(_ error: ShardError, _ reader: Reader, _ connection: Connection)
  /// The live stream was interrupted, so messages may be missing in it.
  func streamInterrupted(_ connection: Connection)

  // MARK: Access

  /// The answer to the client's credentials, if `AccessService.signIn` could not give it immediately.
  func signedIn(_ result: SignInResult, _ connection: Connection)
  /// Whether the client may still do everything that it is doing.
  func mayContinue(_ connection: Connection) -> Bool
  /// Ends what the client may no longer receive, and tells it. Returns false if nothing remains, or if the rest cannot continue alone.
  func continueWithAllowedTopics(_ connection: Connection) -> Bool
  /// The client may no longer do what it is doing.
  func accessEnded(_ end: AccessEnd, _ connection: Connection)
  /// The client's credentials expire soon.
  func accessExpires(at time: WallTime, _ connection: Connection)
  /// A second has passed in which the client had to wait because it had published too much.
  func mayPublishAgain(_ connection: Connection)

  // MARK: Presence

  /// Whether the client is told that it has entered a topic.
  var confirmsPresence: Bool { get }
  func presenceConfirmed(_ membership: ConnectionPresence.Membership, _ connection: Connection)
  func presenceRejected(_ membership: ConnectionPresence.Membership, _ detail: String, _ connection: Connection)
  /// Sends the members of a JSON object that describes who is present.
  func sendPresence(_ members: Bytes, _ connection: Connection)
}

/// What most protocols do.
extension ClientProtocol {
  var servesHealthChecks: Bool { false }

  func connectionRefused(_ socket: ClientSocket) {}
  func connectionStarted(_ connection: Connection) {}
  func outputSent(_ connection: Connection) {}
  func timerFired(_ connection: Connection) {}
  func connectionEnded(_ connection: Connection) {}

  var acceptsInput: Bool { true }
  func isInputPaused(_ connection: Connection) -> Bool { connection.output.pendingBytes > RequestLimits.queuedResponseBytes }
  func inputHandled(_ connection: Connection) {}
  func inputEnded(_ connection: Connection) { connection.edge.close(connection) }
  func clientDisconnected(_ connection: Connection) {}
  func socketFailed(_ connection: Connection) { connection.edge.close(connection) }
  var heldBytes: Int { 0 }

  func finishOutput(_ connection: Connection) {}
  func drain(_ connection: Connection) { connection.edge.closeWhenSent(connection) }
  func isIdle(_ connection: Connection) -> Bool { false }
  var keepsOutputMemory: Bool { false }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {}
  func acknowledgeFinished(_ number: UInt32, _ result: Result<[Consumer], ShardError>, _ connection: Connection) {}
  func setWaiting(_ isWaiting: Bool) {}
  func handleRead(_ reply: ReadReply, _ connection: Connection) -> Bool { false }
  func receive(_ reply: StreamReply, _ connection: Connection) {}

  var subscriber: (any Subscriber)? { nil }
  func canRead(_ connection: Connection) -> Bool { true }
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool { true }
  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool { true }
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool { false }
  func report(_ gap: SubscriptionGap, _ reader: Reader, _ connection: Connection) {}
  func announceStart(_ reader: Reader, _ connection: Connection) -> Bool { false }
  func caughtUp(_ reader: Reader, _ connection: Connection) { connection.edge.reading.park(reader, connection) }
  func responseFilled(_ reader: Reader, _ connection: Connection) {}
  func readFailed(_ error: ShardError, _ reader: Reader, _ connection: Connection) { connection.edge.closeWhenSent(connection) }
  func streamInterrupted(_ connection: Connection) {}

  func signedIn(_ result: SignInResult, _ connection: Connection) {}
  func mayContinue(_ connection: Connection) -> Bool { connection.usesOnlyAllowedTopics }
  func accessEnded(_ end: AccessEnd, _ connection: Connection) { connection.edge.closeWhenSent(connection) }
  func accessExpires(at time: WallTime, _ connection: Connection) {}
  func continueWithAllowedTopics(_ connection: Connection) -> Bool { false }
  func mayPublishAgain(_ connection: Connection) {}

  var confirmsPresence: Bool { false }
  func presenceConfirmed(_ membership: ConnectionPresence.Membership, _ connection: Connection) {}
  func presenceRejected(_ membership: ConnectionPresence.Membership, _ detail: String, _ connection: Connection) {
    var body = ByteBuffer(capacity: 256)
    body.append("\"topic\":")
    body.append(jsonBytes: membership.topic.bytes)
    body.append(",\"code\":\"presence-full\",\"detail\":")
    body.append(jsonText: detail)
    sendPresence(body.freeze(), connection)
  }
  func sendPresence(_ members: Bytes, _ connection: Connection) {}
}

/// Accepts nothing more. The connection closes as soon as its output is sent.
final class ClosingProtocol: ClientProtocol {
  let transport = Transport.http
  let acceptsInput = false
  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int { input.count }
  func isInputPaused(_ connection: Connection) -> Bool { false }
  func drain(_ connection: Connection) {}

  func timerFired(_ connection: Connection) {
    let edge = connection.edge
    if edge.isMakingProgress(connection) { edge.setTimer(connection, after: .seconds(1)) } else { edge.close(connection) }
  }
}
