internal import Core

/// Ensures that a client's packets take effect in the order in which it sent them.
///
/// A SUBSCRIBE waits until all earlier messages are answered. It then finds them as retained messages and does not
/// receive them as new ones. A message waits until all earlier SUBSCRIBE packets are answered, so that the client
/// receives it. Clients that only publish or only subscribe never wait.
struct MQTTActionOrder {
  /// The maximum time that an action waits. A topic whose shard has no leader must not block the client's other topics.
  static let maximumDelay = TimeSpan.seconds(5)

  private var held: [MQTTAction] = []
  private var heldSince = RunningInstant.zero
  /// The number of submitted messages and requests without an answer.
  private var messages = 0
  private var requests = 0

  /// When the first waiting action is submitted without waiting any longer, or nil if none is waiting.
  var deadline: RunningInstant? { held.isEmpty ? nil : heldSince + MQTTActionOrder.maximumDelay }

  mutating func submitMessage(
    _ request: consuming MQTTPublishRequest, at now: RunningInstant, into output: inout MQTTChannelOutput
  ) {
    guard held.isEmpty, requests == 0 else { return hold(.publish(request), at: now) }
    messages += 1
    output.actions.append(.publish(request))
  }

  /// Submits a SUBSCRIBE or UNSUBSCRIBE.
  mutating func submitRequest(_ action: MQTTAction, at now: RunningInstant, into output: inout MQTTChannelOutput) {
    guard held.isEmpty, messages == 0 else { return hold(action, at: now) }
    requests += 1
    output.actions.append(action)
  }

  mutating func messageAnswered(at now: RunningInstant, into output: inout MQTTChannelOutput) {
    messages -= 1
    if !held.isEmpty { release(at: now, into: &output) }
  }

  mutating func requestAnswered(at now: RunningInstant, into output: inout MQTTChannelOutput) {
    requests -= 1
    if !held.isEmpty { release(at: now, into: &output) }
  }

  mutating func releaseAll(into output: inout MQTTChannelOutput) {
    for action in held {
      if action.isMessage { messages += 1 } else { requests += 1 }
    }
    output.actions += held
    held.removeAll()
  }

  /// Handles the end of the connection. Waiting messages are still published. Waiting changes of subscriptions are
  /// discarded, unless a session remains to which they apply.
  mutating func end(keepsRequests: Bool, into output: inout MQTTChannelOutput) {
    if !keepsRequests { held.removeAll { !$0.isMessage } }
    releaseAll(into: &output)
  }

  private mutating func hold(_ action: MQTTAction, at now: RunningInstant) {
    if held.isEmpty { heldSince = now }
    held.append(action)
  }

  private mutating func release(at now: RunningInstant, into output: inout MQTTChannelOutput) {
    var released = 0
    for action in held {
      guard action.isMessage ? requests == 0 : messages == 0 else { break }
      if action.isMessage { messages += 1 } else { requests += 1 }
      released += 1
    }
    guard released > 0 else { return }
    output.actions += held[..<released]
    held.removeFirst(released)
    heldSince = now
  }
}

extension MQTTAction {
  fileprivate var isMessage: Bool { if case .publish = self { true } else { false } }
}
