import Foundation

/// A value that threads share. `Mutex` would need newer systems of Apple.
final class Locked<Value>: @unchecked Sendable {
  private let lock = NSLock()
  private var value: Value

  init(_ value: Value) { self.value = value }

  func withLock<Result>(_ body: (inout Value) throws -> Result) rethrows -> Result {
    try lock.withLock { try body(&value) }
  }
}

/// A result that arrives later. Unlike with `Task.value`, each task that waits for it can be cancelled alone.
final class Promise<Value: Sendable>: Sendable {
  private enum State {
    case pending([UUID: AsyncThrowingStream<Value, any Error>.Continuation])
    case resolved(Result<Value, any Error>)
  }

  private let state: Locked<State>

  init() { state = Locked(.pending([:])) }

  init(_ value: Value) { state = Locked(.resolved(.success(value))) }

  var result: Result<Value, any Error>? {
    state.withLock { if case .resolved(let result) = $0 { result } else { nil } }
  }

  var value: Value {
    get async throws {
      let (values, continuation) = AsyncThrowingStream.makeStream(of: Value.self)
      let id = UUID()
      changeWaiters { $0[id] = continuation }
      defer { changeWaiters { $0[id] = nil } }
      if let result { return try result.get() }
      for try await value in values { return value }
      throw CancellationError()
    }
  }

  /// Only the first result counts.
  func resolve(_ result: Result<Value, any Error>) {
    let waiters = state.withLock { state -> [AsyncThrowingStream<Value, any Error>.Continuation] in
      guard case .pending(let waiters) = state else { return [] }
      state = .resolved(result)
      return Array(waiters.values)
    }
    for waiter in waiters { waiter.yield(with: result) }
  }

  private func changeWaiters(_ change: (inout [UUID: AsyncThrowingStream<Value, any Error>.Continuation]) -> Void) {
    state.withLock { state in
      guard case .pending(var waiters) = state else { return }
      state = .pending([:]) // Keeps the dictionary from being copied.
      change(&waiters)
      state = .pending(waiters)
    }
  }
}
