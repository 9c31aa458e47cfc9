import Foundation

/// What has changed in a ``TidingsState`` since the loop's previous update.
public struct StateUpdate: Sendable {
  /// The new values, by topic.
  public let changed: [String: Message]
  /// The topics that no longer have a value.
  public let removed: [String]
  /// What ``TidingsState/isComplete`` is after this update.
  public let isComplete: Bool
}

/// The current values (retained messages) of all topics that match a filter, kept equal to those of the cluster until
/// you close or release the state.
///
/// Read ``values`` at any time. To hear of changes, loop over the state. It can have many loops, and the first update of
/// each has all values. For a loop that is slow, the changes of a topic are merged.
public final class TidingsState: AsyncSequence, Sendable {
  /// Reads the updates in a `for try await` loop.
  public final class AsyncIterator: AsyncIteratorProtocol {
    private let state: TidingsState
    private let id = UUID()

    fileprivate init(_ state: TidingsState) {
      self.state = state
      state.copy.change { $0.addLoop(id) }
    }

    deinit { state.copy.change { $0.removeLoop(id) } }

    /// Returns the next update, or nil if the state is closed. Throws the error that has ended the state.
    public func next() async throws -> StateUpdate? { try await state.copy.nextUpdate(for: id) }
  }

  /// The default limit of a state, and the limit of the start of a filter: 64 MiB.
  public static let defaultMaxBytes = 64 << 20

  fileprivate let copy: StateCopy

  /// Returns when the first load has finished.
  init(_ filter: String, maxBytes: Int, transport: Transport, givesUp: Bool) async throws {
    copy = StateCopy(reader: StreamReader(.state(maxBytes: maxBytes), transport: transport), maxBytes: maxBytes)
    try await copy.reader.begin([filter], from: .retained, givesUp: givesUp)
    Task { [copy] in await copy.follow() }
    try await copy.firstLoad.value
  }

  deinit { close() }

  /// A snapshot of the values, by topic. The first use after a change copies them all, so use the subscript to read one.
  public var values: [String: Message] { copy.change { $0.snapshot() } }

  /// The value of one topic, or nil if the topic has none.
  public subscript(topic: String) -> Message? { copy.change { $0.shown.values[Topic(topic)] } }

  /// Whether ``values`` has all values. It is false while the state loads again, for example after a long time offline.
  /// To see whether the values are up to date, look at ``connectionState``.
  public var isComplete: Bool { copy.change { $0.isComplete } }

  /// Whether the state is connected and up to date.
  public var connectionState: ConnectionState { copy.reader.connection.current }

  /// The present ``connectionState``, and then each change.
  public var connectionStates: AsyncStream<ConnectionState> { copy.reader.connection.all }

  /// Returns an iterator whose first update has all values.
  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(self) }

  /// Closes the connection, and ends all loops. The ``values`` stay as they are.
  public func close() {
    copy.change { $0.finish(.success(())) }
    Task { [reader = copy.reader] in await reader.close() }
  }
}

/// Applies a stream's items to the values. Whatever the items cannot tell it, it learns in one way: it loads all values
/// again, and compares.
private final class StateCopy: Sendable {
  /// A row of 1,000 notices should not cause 1,000 loads.
  static let reloadInterval = Duration.milliseconds(250)

  let reader: StreamReader
  let firstLoad = Promise<Void>()
  private let maxBytes: Int
  private let shared = Locked(SharedValues())

  init(reader: StreamReader, maxBytes: Int) {
    self.reader = reader
    self.maxBytes = maxBytes
  }

  /// Wakes the loops afterwards, because a task must not be resumed under a lock.
  func change<Result>(_ body: (inout SharedValues) -> Result) -> Result {
    let (result, signal) = shared.withLock { (body(&$0), $0.takeSignal()) }
    signal?.resolve(.success(()))
    return result
  }

  func nextUpdate(for loop: UUID) async throws -> StateUpdate? {
    while true {
      switch shared.withLock({ $0.next(for: loop) }) {
      case .update(let update): return update
      case .wait(let signal): try await signal.value
      case .end(let result):
        try result.get()
        return nil
      }
    }
  }

  func follow() async {
    do {
      var began = ContinuousClock.now
      while try await readUntilOutdated() {
        change { $0.setComplete(false) }
        let backoff = reader.transport.backoff(failures: 1, retryAfter: nil)
        try await Task.sleep(until: max(.now, began + Self.reloadInterval) + backoff)
        began = .now
        await reader.reload()
      }
      change { $0.finish(.success(())) }
      firstLoad.resolve(.failure(TidingsError(.closed, "The client is closed.")))
    } catch {
      await reader.close()
      change { $0.finish(.failure(error)) }
      firstLoad.resolve(.failure(error))
    }
  }

  /// Reads one load, and the changes after it. Returns false at the end of the state.
  private func readUntilOutdated() async throws -> Bool {
    var loading: Values? = Values()
    var isOutdated = false
    while let delivery = try await reader.next() {
      switch delivery {
      case .item(.gap): isOutdated = true
      case .item(.message(let message)) where message.setsValue || message.endsValue:
        let (topic, value) = (Topic(message.topic), message.endsValue ? nil : message)
        if loading == nil { change { show(value, of: topic, in: &$0) } } else { loading?.set(value, of: topic) }
        guard loading?.bytes ?? change({ $0.shown.bytes }) <= maxBytes else {
          throw TidingsError.tooLarge(limit: maxBytes)
        }
      case .live:
        guard let loaded = loading?.values else { continue }
        loading = nil
        change { shared in
          for topic in Set(shared.shown.values.keys).union(loaded.keys) { show(loaded[topic], of: topic, in: &shared) }
          shared.setComplete(!isOutdated)
        }
        firstLoad.resolve(.success(()))
      case .item, .presence, .lost: break
      }
      // A load is finished first. Otherwise a row of notices would keep all changes from the application.
      if isOutdated, loading == nil { return true }
    }
    return false
  }

  private func show(_ value: Message?, of topic: Topic, in shared: inout SharedValues) {
    guard let deadline = value?.expiresAt else { return shared.show(value, of: topic, expiry: nil) }
    guard deadline > .now else { return shared.show(nil, of: topic, expiry: nil) }
    let expiry = Task {
      try await Task.sleep(until: deadline)
      change { if $0.shown.values[topic]?.expiresAt == deadline { $0.show(nil, of: topic, expiry: nil) } }
    }
    shared.show(value, of: topic, expiry: expiry)
  }
}

/// Values, and what they cost.
private struct Values {
  private(set) var values: [Topic: Message] = [:]
  private(set) var bytes = 0

  mutating func set(_ value: Message?, of topic: Topic) {
    bytes += (value?.cost ?? 0) - (values[topic]?.cost ?? 0)
    values[topic] = value
  }
}

/// What the application sees of a state.
private struct SharedValues {
  /// A loop remembers only which topics have changed, so a slow one needs no queue.
  private struct Loop {
    /// The changed topics, and whether the loop has an older value of each.
    var knowsValue: [Topic: Bool]
    var wasComplete = false
  }

  enum Next {
    case update(StateUpdate)
    case wait(Promise<Void>)
    case end(Result<Void, any Error>)
  }

  private(set) var shown = Values()
  private(set) var isComplete = false
  private var cached: [String: Message]?
  private var expiries: [Topic: Task<Void, any Error>] = [:]
  private var loops: [UUID: Loop] = [:]
  private var end: Result<Void, any Error>?
  private var signal: Promise<Void>?
  private var hasNews = false

  mutating func snapshot() -> [String: Message] {
    let values = cached ?? Dictionary(shown.values.map { ($0.text, $1) }) { first, _ in first }
    cached = values
    return values
  }

  mutating func show(_ value: Message?, of topic: Topic, expiry: Task<Void, any Error>?) {
    guard end == nil else { return expiry?.cancel() ?? () }
    let old = shown.values[topic]
    shown.set(value, of: topic)
    cached = nil
    expiries[topic]?.cancel()
    expiries[topic] = expiry
    // After a restore, another message can have the same position.
    guard (old?.position, old?.time, old?.data) != (value?.position, value?.time, value?.data) else { return }
    for id in Array(loops.keys) {
      let knowsValue = loops[id]?.knowsValue[topic] ?? (old != nil)
      loops[id]?.knowsValue[topic] = knowsValue || value != nil ? knowsValue : nil
    }
    hasNews = true
  }

  mutating func setComplete(_ complete: Bool) { (isComplete, hasNews) = (complete && end == nil, true) }

  mutating func finish(_ result: Result<Void, any Error>) {
    guard end == nil else { return }
    end = result
    for expiry in expiries.values { expiry.cancel() }
    expiries = [:]
    setComplete(false)
  }

  mutating func addLoop(_ id: UUID) { loops[id] = Loop(knowsValue: shown.values.mapValues { _ in false }) }

  mutating func removeLoop(_ id: UUID) { loops[id] = nil }

  mutating func next(for id: UUID) -> Next {
    if let loop = loops[id], !loop.knowsValue.isEmpty || loop.wasComplete != isComplete {
      loops[id] = Loop(knowsValue: [:], wasComplete: isComplete)
      let changed = loop.knowsValue.keys.compactMap { topic in shown.values[topic].map { (topic.text, $0) } }
      let removed = loop.knowsValue.keys.filter { shown.values[$0] == nil }.map(\.text)
      return .update(
        StateUpdate(changed: Dictionary(changed) { first, _ in first }, removed: removed, isComplete: isComplete))
    }
    if let end { return .end(end) }
    let next = signal ?? Promise()
    signal = next
    return .wait(next)
  }

  /// Returns what the loops wait for, if they have something to read.
  mutating func takeSignal() -> Promise<Void>? {
    guard hasNews else { return nil }
    defer { (signal, hasNews) = (nil, false) }
    return signal
  }
}
