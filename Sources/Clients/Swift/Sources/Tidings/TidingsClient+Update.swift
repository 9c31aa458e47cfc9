import Foundation

/// What the function of ``TidingsClient/update(_:isolation:_:)`` wants to do with a value.
public struct Edit: Sendable {
  fileprivate enum Action {
    case keep, clear
    case set(PublishRequest.Payload, PublishOptions)
  }

  fileprivate let action: @Sendable () -> Action

  /// Leaves the value as it is, and writes nothing.
  public static let keep = Edit { .keep }

  /// Removes the value.
  public static let clear = Edit { .clear }

  /// Stores a value as JSON. Of the options, `ifMatch` and `key` are ignored.
  public static func set(
    json value: some Encodable & Sendable, encoder: JSONEncoder = JSONEncoder(),
    options: PublishOptions = PublishOptions()
  ) -> Edit {
    Edit { .set(.json(value, encoder), options) }
  }

  /// Stores text, like ``set(json:encoder:options:)``.
  public static func set(text: String, options: PublishOptions = PublishOptions()) -> Edit {
    Edit { .set(.text(text), options) }
  }

  /// Stores bytes, like ``set(json:encoder:options:)``.
  public static func set(
    data: Data, contentType: String = "application/octet-stream", options: PublishOptions = PublishOptions()
  ) -> Edit {
    Edit { .set(.bytes(data, contentType: contentType), options) }
  }
}

extension TidingsClient {
  // A conflict means that the node works, so these pauses are much shorter than those after a failure.
  private static let firstConflictPause = Duration.milliseconds(10)
  private static let longestConflictPause = Duration.seconds(1)

  /// Changes the current value of a topic without overwriting another writer's change.
  ///
  /// It calls `change` with the value, or with nil if the topic has none, and writes the result only if the topic is
  /// still the same. After a conflict, it calls `change` again, so `change` should have no side effects.
  ///
  /// - Returns: The receipt, or nil if there was nothing to write.
  /// - Throws: The error of `change`, ``TidingsError/Kind/conflict`` if the conflicts last for `retryFor`, and otherwise
  ///   like ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func update(
    _ topic: String, isolation: isolated (any Actor)? = #isolation, _ change: (Message?) async throws -> Edit
  ) async throws -> PublishReceipt? {
    let deadline = ContinuousClock.now + transport.retryFor
    var pause = Self.firstConflictPause
    while true {
      let current = try await get(topic)
      let edit = try await change(current.message)
      do {
        return try await apply(edit, to: current, of: topic)
      } catch var error as TidingsError where error.kind == .conflict {
        error.description =
          "Could not update '\(topic)' within \(transport.retryFor): other writers changed it first. "
          + "Try again, or spread the writes over more topics."
        guard .now < deadline else { throw error }
      }
      try await transport.pathWatch.pause(for: pause * Double.random(in: 0...1))
      pause = min(pause * 2, Self.longestConflictPause)
    }
  }

  /// The queue resends the write with its key. So a lost response is no conflict, and `change` is not called again.
  private func apply(_ edit: Edit, to current: CurrentValue, of topic: String) async throws -> PublishReceipt? {
    switch edit.action() {
    case .keep: return nil
    case .clear: return current.message == nil ? nil : try await clear(topic, ifMatch: current.version)
    case .set(let payload, var options):
      (options.retain, options.ifMatch, options.key) = (true, current.version, nil)
      return try await publish(topic, payload, options)
    }
  }
}
