import Foundation

/// A message in the client's publish queue. The message is published whether or not you keep the handle.
///
/// If the publish fails and nobody has asked for ``value``, the error is written to standard error.
public final class PublishHandle: Sendable {
  let topic: Topic
  let result = Promise<PublishReceipt>()
  private let publisher: Publisher
  private let isObserved = Locked(false)

  init(topic: Topic, publisher: Publisher) {
    self.topic = topic
    self.publisher = publisher
  }

  deinit {
    guard case .failure(let error) = result.result, !isCancelled, !isObserved.withLock({ $0 }) else { return }
    log("A publish to '\(topic.text)' failed: \(error)")
  }

  /// Waits until the message is on disk. Cancelling the task that waits does not cancel the publish.
  public var value: PublishReceipt {
    get async throws {
      isObserved.withLock { $0 = true }
      return try await result.value
    }
  }

  /// Makes ``value`` throw `CancellationError`. A message that still waits in the queue is never sent. A message that
  /// is on its way may be stored anyway, at its place in the order.
  public func cancel() {
    result.resolve(.failure(CancellationError()))
    Task { await publisher.removeCancelled(of: topic) }
  }

  var isCancelled: Bool {
    if case .failure(is CancellationError) = result.result { true } else { false }
  }
}

/// A message as the application has published it.
struct OutgoingMessage: Sendable {
  /// What a message costs in the queue besides its JSON.
  static let overhead = 512

  let handle: PublishHandle
  let key: String
  let json: Data
  let isStored: Bool
  let calledAt = ContinuousClock.now

  var cost: Int { json.count + Self.overhead }
}

/// The entrance of the publish queue. Threads use it under a lock, which fixes the order of their calls.
struct Admission {
  static let maxQueueBytes = 32 << 20

  enum Decision { case admitted(isFirst: Bool), blocked, full }

  /// The admitted messages that the publisher has not fetched yet.
  private var arrived: [OutgoingMessage] = []
  /// The messages whose callers wait for room, oldest first.
  private var blocked: [OutgoingMessage] = []
  /// Of all admitted messages that have no result yet.
  private var bytes = 0

  mutating func offer(_ message: OutgoingMessage, waitsForRoom: Bool) -> Decision {
    if blocked.isEmpty, hasRoom(for: message) {
      admit(message)
      return .admitted(isFirst: arrived.count == 1)
    }
    guard waitsForRoom, message.isStored else { return .full }
    blocked.append(message)
    return .blocked
  }

  mutating func fetch() -> [OutgoingMessage] {
    while let next = blocked.first, hasRoom(for: next) { admit(blocked.removeFirst()) }
    defer { arrived = [] }
    return arrived
  }

  /// Returns whether a caller waits for the room.
  mutating func release(_ message: OutgoingMessage) -> Bool {
    bytes -= message.cost
    assert(bytes >= 0)
    return !blocked.isEmpty
  }

  mutating func removeBlocked(where shouldEnd: (OutgoingMessage) -> Bool) -> [OutgoingMessage] {
    let ended = Dictionary(grouping: blocked, by: shouldEnd)
    blocked = ended[false] ?? []
    return ended[true] ?? []
  }

  private func hasRoom(for message: OutgoingMessage) -> Bool {
    bytes == 0 || bytes + message.cost <= Self.maxQueueBytes
  }

  private mutating func admit(_ message: OutgoingMessage) {
    bytes += message.cost
    arrived.append(message)
  }
}
