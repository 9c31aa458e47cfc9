import Synchronization

/// Passes messages from other threads to an event loop.
///
/// The loop takes all messages once per turn. A sender wakes the loop only if it sleeps. Messages from one producer
/// arrive in the order in which they were posted. Accepted messages are always delivered, even if the loop stops at the
/// same time. The mailbox has no size limit, so producers must limit the number of outstanding messages themselves.
public final class Mailbox<Message: Sendable>: Sendable {
  private struct Contents {
    var messages: [Message] = []
    var isClosed = false
    var stopRequested = false
  }

  /// An empty array with more capacity than this is freed instead of reused.
  private static var maximumRetainedCapacity: Int { 4096 }

  private let contents = Mutex(Contents())
  private let loopState = Atomic<UInt8>(LoopState.working)
  private let receipts = Atomic(0)
  private let thread: any MachineThread

  /// `thread` runs the loop.
  public init(waking thread: any MachineThread) { self.thread = thread }

  /// Posts a message. Returns false if the loop has stopped and will not receive it.
  @discardableResult
  public func post(_ messages: Message) -> Bool {
    let accepted = contents.withLock { contents in
      guard !contents.isClosed else { return false }
      contents.messages.append(messages)
      return true
    }
    if accepted { wakeLoop() }
    return accepted
  }

  /// Posts several messages with one lock and at most one wake-up.
  @discardableResult
  public func post(contentsOf messages: [Message]) -> Bool {
    let accepted = contents.withLock { contents in
      guard !contents.isClosed else { return false }
      contents.messages.append(contentsOf: messages)
      return true
    }
    if accepted, !messages.isEmpty { wakeLoop() }
    return accepted
  }

  /// How often the loop has taken its messages. If that stays the same after a post, the loop is stalled.
  public var receiptCount: Int { receipts.load(ordering: .relaxed) }

  /// Requests that the loop stops at the end of its current turn.
  public func requestStop() {
    contents.withLock { $0.stopRequested = true }
    wakeLoop()
  }

  /// Wakes the loop if it sleeps.
  ///
  /// No message is missed: the sender appends its message before it reads the state, and the loop resets the state
  /// before it takes the messages. If the state is still `wakeRequested`, the loop has not taken the messages yet.
  private func wakeLoop() {
    guard loopState.load(ordering: .acquiring) != LoopState.wakeRequested else { return }
    if loopState.exchange(LoopState.wakeRequested, ordering: .acquiringAndReleasing) == LoopState.sleeping {
      thread.wake()
    }
  }

  // MARK: Functions for the loop

  var isSleeping: Bool { loopState.load(ordering: .acquiring) == LoopState.sleeping }

  /// Marks the loop as sleeping. Returns false if there are messages to process first.
  func beginSleep() -> Bool {
    loopState.compareExchange(
      expected: LoopState.working, desired: LoopState.sleeping, ordering: .acquiringAndReleasing
    ).exchanged
  }

  /// Marks the loop as awake. Returns true if a sender requested a wake-up.
  func endSleep() -> Bool {
    guard loopState.load(ordering: .relaxed) != LoopState.working else { return false }
    return loopState.exchange(LoopState.working, ordering: .acquiringAndReleasing) == LoopState.wakeRequested
  }

  /// Replaces the contents of `messages` with all messages. Returns true if the loop should stop.
  func receiveAll(into messages: inout [Message]) -> Bool {
    messages.removeAll(keepingCapacity: messages.capacity <= Mailbox.maximumRetainedCapacity)
    return contents.withLock { contents in
      swap(&contents.messages, &messages)
      receipts.store(receiptCount &+ 1, ordering: .relaxed)
      return contents.stopRequested
    }
  }

  /// Closes the mailbox and returns the remaining messages. All later posts are rejected.
  func close() -> [Message] {
    contents.withLock { contents in
      contents.isClosed = true
      defer { contents.messages = [] }
      return contents.messages
    }
  }
}

/// What the loop is currently doing.
private enum LoopState {
  static let working: UInt8 = 0
  static let sleeping: UInt8 = 1
  static let wakeRequested: UInt8 = 2
}
