import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Calls the application's functions `token`, `grants` and `load`, so that one that hangs stops nothing for good.
enum Callbacks {
  /// After this time, `token` or `grants` counts as failed, and is called again.
  static let credentialsTimeout = Duration.seconds(10)

  /// Calls `token` or `grants`. Any failure is worth another try, unless the function throws a ``TidingsError``.
  static func signIn<Value: Sendable>(_ name: String, _ function: @escaping @Sendable () async throws -> Value)
    async throws -> Value
  {
    do {
      return try await call(name, within: credentialsTimeout, function)
    } catch  where !(error is TidingsError) {
      // The details of an error can quote a response with a token.
      throw TidingsError(.unavailable, "The \(name) function has failed with a \(type(of: error)).")
    }
  }

  /// Throws ``TidingsError/Kind/unavailable`` if the call should be repeated: after a network error, or at the
  /// deadline. A task group would not do, because it waits for a function that ignores its cancellation.
  static func call<Value: Sendable>(
    _ name: String, within timeout: Duration, _ function: @escaping @Sendable () async throws -> Value
  ) async throws -> Value {
    let (results, result) = AsyncThrowingStream.makeStream(of: Value.self)
    let call = Task {
      do {
        result.yield(try await function())
      } catch let error as URLError {
        let description = "The \(name) function has failed: \(error.localizedDescription)."
        result.finish(throwing: TidingsError(.unavailable, description))
      } catch {
        result.finish(throwing: error)
      }
    }
    let timer = Task {
      try await Task.sleep(for: timeout)
      let description = String(format: "The \(name) function has not returned within %g s.", timeout / .seconds(1))
      result.finish(throwing: TidingsError(.unavailable, description))
    }
    defer {
      call.cancel()
      timer.cancel()
    }
    for try await value in results { return value }
    throw CancellationError()
  }
}
