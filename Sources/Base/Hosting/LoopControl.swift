public import Clocks
public import Core

/// The functions of an event loop that other modules use. They do not depend on the application that runs on the loop.
///
/// Not for the delivery path, because these calls are dynamic.
public protocol LoopControl: AnyObject {
  var runningTime: RunningInstant { get }
  var wallTime: WallTime { get }
  func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(SystemError)
  func unwatch(_ descriptor: FileDescriptor)
  func schedule(_ key: TimerKey, at deadline: RunningInstant) -> TimerID
  @discardableResult func cancel(_ timer: TimerID) -> Bool
  func requestImmediateTurn()
}

extension EventLoop: LoopControl {}
