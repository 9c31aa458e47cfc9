public import Core
public import EdgeKit
public import JSON
public import ConsumerGroups

/// A worker's request to extend or give back one message, over HTTP or on a WebSocket.
public struct LeaseRequest {
  /// The last part of the path, or the `op`.
  public enum Action: String {
    case extend, retry, release

    fileprivate var members: [String] {
      switch self {
      case .extend: ["ackWait"]
      case .retry: ["delay", "reason"]
      case .release: []
      }
    }
  }

  public let position: Position
  public let attempt: Int
  public let change: LeaseChange

  /// Unknown members are refused, because a misspelt `delay` must not cause a retry at once. `envelope` names the
  /// members that belong to the transport.
  public init(_ action: Action, _ json: JSONValue, envelope: [String] = [], at edge: EdgeContext) throws(Problem) {
    let known = ["position", "attempt"] + action.members
    if let unknown = json.object?.members.first(where: { !(known + envelope).contains($0.name) }) {
      throw Problem(
        .badRequest,
        "Unknown member '\(unknown.name.prefix(64))'. '\(action.rawValue)' takes \(known.joined(separator: ", ")).")
    }
    guard let position = json["position"]?.string.flatMap({ edge.position($0) }) else {
      throw Problem(.badRequest, "Name the message with the 'position' of its event, such as \"3.17\".")
    }
    self.position = position
    attempt = try Self.attempt(json["attempt"])
    switch action {
    case .extend: change = .extend(try Self.ackWait(seconds: json["ackWait"]?.integer))
    case .retry:
      let reason = json["reason"]?.string ?? "The worker has reported that its last attempt failed."
      change = .retry(after: try Self.delay(json["delay"]), reason: reason)
    case .release: change = .release
    }
  }

  static func attempt(_ json: JSONValue?) throws(Problem) -> Int {
    guard let attempt = json?.integer, (1...GroupLimits.attempts + 1).contains(attempt) else {
      throw Problem(.badRequest, "'attempt' must be the number that the message's event had, such as 1.")
    }
    return attempt
  }

  static func ackWait(seconds: Int?) throws(Problem) -> TimeSpan {
    guard let seconds, (1...GroupLimits.waitSeconds).contains(seconds) else {
      throw Problem(.badRequest, "ackWait must be a number of seconds from 1 to \(GroupLimits.waitSeconds).")
    }
    return .seconds(seconds)
  }

  private static func delay(_ json: JSONValue?) throws(Problem) -> TimeSpan {
    guard let json, !json.isNull else { return .zero }
    guard let seconds = json.double, (0...Double(GroupLimits.waitSeconds)).contains(seconds) else {
      throw Problem(.badRequest, "delay must be a number of seconds from 0 to \(GroupLimits.waitSeconds).")
    }
    return .milliseconds(Int(seconds * 1000))
  }
}
