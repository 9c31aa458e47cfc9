import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Keeps the result of the application's token function until it is about to expire or a node refuses it.
actor TokenCache {
  /// The seconds before its expiry at which a token is replaced. A token with a short life is replaced after half of
  /// it.
  static let renewBefore: TimeInterval = 60

  /// After this time, a function that has not returned counts as failed, and is called again.
  static let timeout = Duration.seconds(10)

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
    let timer = Task {
      try await Task.sleep(for: TokenCache.timeout)
      finish(.failure(URLError(.timedOut)))
    }
    defer { timer.cancel() }
    do {
      token = try await function()?.trimmingCharacters(in: .whitespacesAndNewlines)
      let left = token.flatMap(TokenCache.expiry)?.timeIntervalSinceNow ?? 0
      // If the expiry is unknown or this clock is wrong, the node's refusal causes the renewal.
      renewAt = left > 0 ? Date(timeIntervalSinceNow: max(left / 2, left - TokenCache.renewBefore)) : .distantFuture
      finish(.success(token))
    } catch {
      finish(.failure(error))
    }
  }

  private func finish(_ result: Result<String?, any Error>) {
    for waiter in waiters { waiter.yield(with: result) }
    waiters = []
  }

  /// Returns when a JWT expires, if it says so.
  private static func expiry(of token: String) -> Date? {
    struct Claims: Decodable { let exp: Double }
    guard let part = token.split(separator: ".").dropFirst().first else { return nil }
    let base64 =
      String(part.map { $0 == "-" ? "+" : $0 == "_" ? "/" : $0 }) + String(repeating: "=", count: -part.count & 3)
    guard let json = Data(base64Encoded: base64), let claims = try? JSONDecoder().decode(Claims.self, from: json) else {
      return nil
    }
    return Date(timeIntervalSince1970: claims.exp)
  }
}
