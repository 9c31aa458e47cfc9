import Foundation

/// Keeps the result of the application's token function until it is about to expire or a node refuses it.
actor TokenCache {
  private let function: @Sendable () async throws -> String?
  private var token: String?
  private var renewAt = Date.distantPast
  private var waiters: [AsyncThrowingStream<String?, any Error>.Continuation] = []

  init(_ function: @escaping @Sendable () async throws -> String?) {
    self.function = function
  }

  /// Returns the token. Requests that need a new one at the same time share one call, and each of them can be cancelled
  /// alone.
  func get() async throws -> String? {
    if Date() < renewAt { return token }
    let (results, waiter) = AsyncThrowingStream.makeStream(of: String?.self)
    if waiters.isEmpty { Task { await renew() } }
    waiters.append(waiter)
    for try await token in results { return token }
    throw CancellationError()
  }

  /// Makes the next `get` call the function, unless another request has replaced the refused token already.
  func discard(_ refused: String?) {
    if refused == token { renewAt = .distantPast }
  }

  private func renew() async {
    do {
      token = try await Callbacks.call("token", function)?.trimmingCharacters(in: .whitespacesAndNewlines)
      renewAt = Claims(of: token).renewalTime
      finish(.success(token))
    } catch {
      finish(.failure(error))
    }
  }

  private func finish(_ result: Result<String?, any Error>) {
    for waiter in waiters { waiter.yield(with: result) }
    waiters = []
  }
}
