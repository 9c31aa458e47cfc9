internal import Core
public import Security

extension AccessPolicy {
  /// What a client wants to do.
  public enum Request: Hashable, Sendable {
    case publish(String)
    case manage(String)
    case subscribe(String)
    case privilege(Permissions.Privilege)

    /// Reads a request as operators write it: `subscribe orders/42` or `status`.
    public init(_ action: String, _ topic: String?) throws(AccessRequestError) {
      switch (action, topic) {
      case ("status", nil): self = .privilege(.status)
      case ("server", nil): self = .privilege(.server)
      case ("backup", nil): self = .privilege(.backup)
      case ("admin", nil): self = .privilege(.admin)
      case ("publish", let topic?), ("manage", let topic?):
        do throws(TopicError) { _ = try Topic(topic) } catch {
          throw AccessRequestError("'\(topic)' is not a topic: \(error)")
        }
        self = action == "publish" ? .publish(topic) : .manage(topic)
      case ("subscribe", let filter?):
        do throws(TopicError) { _ = try Filter(filter) } catch {
          throw AccessRequestError("'\(filter)' is not a filter: \(error)")
        }
        self = .subscribe(filter)
      default: throw AccessRequestError("the action is missing or not valid; \(AccessRequestError.hint)")
      }
    }
  }
}

public struct AccessRequestError: Error, Hashable, Sendable, CustomStringConvertible {
  public static let hint =
    "write 'publish TOPIC', 'subscribe FILTER', 'manage TOPIC', 'status', 'server', 'backup' or 'admin'"

  public let description: String
  init(_ description: String) { self.description = description }
}

extension Identity {
  /// Adds `NAME=VALUE`. Returns false if there is no name.
  public mutating func addClaim(_ text: String) -> Bool {
    let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
    guard parts.count == 2, !parts[0].isEmpty else { return false }
    isFromToken = true
    claims[Bytes(String(parts[0])), default: []].append(String(parts[1]))
    return true
  }
}
