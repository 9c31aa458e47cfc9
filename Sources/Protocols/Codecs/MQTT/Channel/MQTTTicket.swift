public import Core

/// Identifies a message, SUBSCRIBE or UNSUBSCRIBE that a channel has passed to the caller. The caller must answer each
/// ticket exactly once.
public struct MQTTTicket: Hashable, Sendable {
  enum Kind: UInt8 {
    /// A QoS 0 message. It is not acknowledged, but it counts towards the unanswered messages.
    case qos0Message
    case message
    case subscribe
    case unsubscribe
  }

  let kind: Kind
  let number: UInt32
  /// The number of bytes that count as unanswered until there is a result.
  let size: UInt32
}

/// The result of publishing a message.
public enum MQTTPublishOutcome: Equatable, Sendable {
  /// The message is stored, and the server is responsible for it.
  case accepted
  /// The message is stored, and it is known that there are no subscribers. Publishers with 5.0 are informed.
  case acceptedWithoutSubscribers
  /// The message can never be accepted.
  case refused(MQTTReasonCode, String?)
  /// The message cannot be stored at the moment, for a reason that may pass.
  case refusedTemporarily(MQTTReasonCode, String?)
  /// The client has reached a limit on its writes, which can last for hours. It should try again after `wait`.
  case overLimit(String?, wait: TimeSpan)
  /// The message cannot be accepted at the moment.
  case retryLater
}
