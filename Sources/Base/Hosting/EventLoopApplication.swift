public import Clocks
public import Core

/// An application that runs on an event loop. All methods are called on the loop's thread. Within a turn, the order is:
/// events, messages, timers, `turnEnded`.
public protocol EventLoopApplication: AnyObject, SendableMetatype {
  associatedtype MailboxMessage: Sendable

  /// Called before the first turn. The loop exists at least until the last call to the application.
  func started(on loop: EventLoop<Self>)
  /// Called when a descriptor is ready. Events are edge-triggered by default, so read or write until the call would
  /// block.
  func ready(_ token: PollToken, _ readiness: Readiness)
  /// Called when a timer expires.
  func expired(_ timer: TimerKey)
  /// Called with all new messages, at least one. The application can modify the array until it returns.
  func received(_ messages: inout [MailboxMessage])
  /// Called after all events of a turn. Send the collected output here.
  func turnEnded()
  /// Called after the last turn. All messages that were accepted until then have been delivered.
  func stopped()
}
