internal import Consumers
internal import Core
internal import Feeds
internal import Reading

/// A protocol that clients speak. Each connection has an object of its own, unless the protocol keeps no state.
///
/// It is called with input, events and results. It answers with commands: it writes to the connection, publishes, subscribes, and sets its timer. It
/// has no socket and no clock.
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
  var traits: ClientTraits { get }

  // MARK: Events and results

  /// Handles input, and returns how many bytes it has consumed. The rest is passed again, with newer input after it.
  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int
  /// Pass the events that need nothing special to `handleByDefault`.
  func handle(_ event: ClientEvent, _ connection: Connection)
  /// The result of a message that was published with this number.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection)
  /// Handles the reply to a request of its own. Returns false if it has sent none with this ticket.
  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool

  // MARK: State

  /// Whether further input must wait, for example for a response.
  func isInputPaused(_ connection: Connection) -> Bool
  /// Whether the client waits for nothing and can be disconnected without notice.
  func isIdle(_ connection: Connection) -> Bool
  /// The memory that it holds for the client besides the connection's output, where that can be much more than the client has sent.
  var heldBytes: Int { get }
  /// Whether the client may still do what the protocol does for it outside of subscriptions and presence. The edge checks those itself.
  func mayContinue(_ connection: Connection) -> Bool

  // MARK: Reading

  /// Nil if it has one subscription at most.
  var subscriber: (any Subscriber)? { get }
  /// What happens to the reader of a client that is not a `subscriber`.
  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection)
  /// Delivers a message for a reader. Returns false, and writes nothing, if the client accepts no more now.
  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool
  /// See `ReaderClient.deliverAll`.
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool
  /// Delivers a current value to a new subscription.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool
}

struct ClientTraits: OptionSet {
  let rawValue: UInt8

  /// Input is not passed to `receive`.
  static let discardsInput = ClientTraits(rawValue: 1)
  /// The connection keeps the memory of its output for the next response.
  static let keepsOutputMemory = ClientTraits(rawValue: 2)
}

/// What most protocols do.
extension ClientProtocol {
  var traits: ClientTraits { [] }

  func handle(_ event: ClientEvent, _ connection: Connection) { connection.handleByDefault(event) }
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {}
  func answered(_ reply: ShardReply, _ connection: Connection) -> Bool { false }

  func isInputPaused(_ connection: Connection) -> Bool { connection.output.pendingBytes > RequestLimits.queuedResponseBytes }
  func isIdle(_ connection: Connection) -> Bool { false }
  var heldBytes: Int { 0 }
  func mayContinue(_ connection: Connection) -> Bool { true }

  var subscriber: (any Subscriber)? { nil }
  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection) { connection.handleByDefault(event, of: reader) }
  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool { true }
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool { false }
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool { true }
}

/// Accepts nothing more. The connection closes as soon as its output is sent.
final class ClosingProtocol: ClientProtocol {
  let transport = Transport.http
  let traits = ClientTraits.discardsInput
  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int { input.count }
  func isInputPaused(_ connection: Connection) -> Bool { false }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    let edge = connection.edge
    switch event {
    case .drain: break
    case .timer: if edge.isMakingProgress(connection) { edge.setTimer(connection, after: .seconds(1)) } else { edge.close(connection) }
    default: connection.handleByDefault(event)
    }
  }
}
