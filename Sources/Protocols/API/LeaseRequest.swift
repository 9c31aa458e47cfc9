internal import Core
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
      case .release: ["releases"]
      }
    }
  }

  public let job: JobName
  public let change: LeaseChange

  /// Unknown members are refused, because a misspelt `delay` must not cause a retry at once. `envelope` names the
  /// members that belong to the transport.
  public init(_ action: Action, _ json: JSONValue, envelope: [String] = []) throws(Problem) {
    try Self.refuseMembers(of: json, besides: ["position", "attempt"] + action.members, envelope, action)
    job = try Self.job(json)
    switch action {
    case .extend: change = .extend(try Self.ackWait(seconds: json["ackWait"]?.integer))
    case .retry:
      let reason = json["reason"]?.string ?? "The worker has reported that its last attempt failed."
      change = .retry(after: try Self.delay(json["delay"]), reason: reason)
    case .release: change = .release(earlier: try Self.releases(json["releases"]))
    }
  }

  /// Reads `{"jobs":[{"position":"3.17","attempt":1},…],"ackWait":30}`.
  static func extensions(_ json: JSONValue) throws(Problem) -> (jobs: [JobName], time: TimeSpan) {
    try refuseMembers(of: json, besides: ["jobs", "ackWait"], [], .extend)
    guard let items = json["jobs"]?.array, (1...GroupLimits.offsets).contains(items.count) else {
      throw Problem(
        .badRequest, "'jobs' must be an array of 1 to \(GroupLimits.offsets) objects with 'position' and 'attempt'.")
    }
    var jobs: [JobName] = []
    for item in items { jobs.append(try job(item)) }
    return (jobs, try ackWait(seconds: json["ackWait"]?.integer))
  }

  /// Reads a value of the parameter `holding`, such as `3.17:1:orders/7`.
  static func heldJob(_ text: String) throws(Problem) -> GroupWorker.HeldJob {
    // A combining character at the start of the topic must not hide the colon before it.
    let parts = text.utf8.split(separator: UInt8(ascii: ":"), maxSplits: 2, omittingEmptySubsequences: false).map {
      String(decoding: $0, as: UTF8.self)
    }
    // A larger offset cannot be sent to a broker, and would fail the request that all workers of this edge share.
    guard parts.count == 3, let position = ClientPosition(parts[0]), position.offset <= .largestAssigned,
      let attempt = Int(parts[1]),
      (1...GroupLimits.attempts + 1).contains(attempt), let topic = try? Topic(parts[2])
    else {
      throw Problem(
        .badRequest,
        "holding must be POSITION:ATTEMPT:TOPIC from a job's event, such as 3.17:1:orders/7, but it is '\(text.prefix(64))'."
      )
    }
    return GroupWorker.HeldJob(JobName(position, attempt: attempt), topic: topic)
  }

  private static func refuseMembers(of json: JSONValue, besides known: [String], _ envelope: [String], _ action: Action)
    throws(Problem)
  {
    guard let unknown = json.object?.members.first(where: { !(known + envelope).contains($0.name) }) else { return }
    throw Problem(
      .badRequest,
      "Unknown member '\(unknown.name.prefix(64))'. '\(action.rawValue)' takes \(known.joined(separator: ", ")).")
  }

  private static func job(_ json: JSONValue) throws(Problem) -> JobName {
    guard let position = json["position"]?.string.flatMap({ ClientPosition($0) }) else {
      throw Problem(.badRequest, "Name the message with the 'position' of its event, such as \"3.17\".")
    }
    return JobName(position, attempt: try attempt(json["attempt"]))
  }

  static func attempt(_ json: JSONValue?) throws(Problem) -> Int {
    guard let attempt = json?.integer, (1...GroupLimits.attempts + 1).contains(attempt) else {
      throw Problem(.badRequest, "'attempt' must be the number that the message's event had, such as 1.")
    }
    return attempt
  }

  private static func releases(_ json: JSONValue?) throws(Problem) -> Int {
    guard let json, !json.isNull else { return 0 }
    guard let releases = json.integer, (0...GroupLimits.releases).contains(releases) else {
      throw Problem(.badRequest, "'releases' must be the number that the message's event had, or 0 if it had none.")
    }
    return releases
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

extension JSONBuilder {
  /// Lists jobs that are not the worker's any more.
  public mutating func array(_ name: StaticString, lost jobs: [(job: JobName, reason: LostJob.Reason)]) {
    array(name) { json in
      for (job, reason) in jobs {
        json.object { json in
          json.member("position", job.position.description)
          json.member("attempt", job.attempt)
          json.member("reason", reason.rawValue)
        }
      }
    }
  }
}
