internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Presence

/// The presence parameters of a read request: the topics to enter, the member, and the topics to watch. Each one is
/// validated as it is parsed.
struct PresenceOptions {
  var topicsToEnter: [Topic] = []
  var memberID: Bytes?
  var memberData: Bytes?
  var topicsToWatch: [Topic] = []

  var isEmpty: Bool { topicsToEnter.isEmpty && memberID == nil && memberData == nil && topicsToWatch.isEmpty }

  /// The name under which the client enters: the one that it has chosen, or else that of its user.
  func name(of connection: Connection) -> Bytes? { memberID ?? connection.access.publicName }

  mutating func addTopicToEnter(_ text: String) -> Problem? { PresenceOptions.add(text, to: &topicsToEnter, "enter") }

  mutating func addTopicToWatch(_ text: String) -> Problem? { PresenceOptions.add(text, to: &topicsToWatch, "presence") }

  private static func add(_ text: String, to topics: inout [Topic], _ name: String) -> Problem? {
    do throws(TopicError) {
      let topic = try Topic(text)
      if topics.contains(topic) { return nil }
      guard topics.count < PresenceLimits.connectionTopics else {
        return Problem(.badRequest, "A connection can use \(name) for at most \(PresenceLimits.connectionTopics) topics.")
      }
      topics.append(topic)
      return nil
    } catch { return Problem(.badRequest, "\(name): \(error.description).") }
  }

  mutating func setMemberID(_ text: String) -> Problem? {
    guard let id = PresenceOptions.parseID(text) else { return Problem(.badRequest, PresenceOptions.idRule("member")) }
    self.memberID = id
    return nil
  }

  mutating func setMemberData(_ json: RawSpan) -> Problem? {
    switch PresenceOptions.parseData(json) {
    case .success(let data): self.memberData = data
    case .failure(let problem): return problem
    }
    return nil
  }

  static let notSupportedHere =
    "enter, member and presence are supported only at /v1/events. On a WebSocket, send {\"op\":\"presence\"}; to list members, GET /v1/presence."

  /// Returns a problem if a parameter is missing that another one requires.
  var problem: Problem? {
    if topicsToEnter.isEmpty, memberID != nil { return Problem(.badRequest, "member=NAME requires enter=TOPIC.") }
    if topicsToEnter.isEmpty, memberData != nil { return Problem(.badRequest, "memberData requires enter=TOPIC.") }
    return nil
  }

  // MARK: Validation for all transports

  /// Returns the member ID, or nil if `text` is not valid.
  static func parseID(_ text: String) -> Bytes? {
    let isWell = (1...PresenceLimits.idBytes).contains(text.utf8.count) && text.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f }
    return isWell ? Bytes(text) : nil
  }

  static func idRule(_ name: String) -> String {
    "\(name) must be 1 to \(PresenceLimits.idBytes) bytes without control characters."
  }

  /// Returns the member's data as JSON on a single line.
  static func parseData(_ json: RawSpan) -> Result<Bytes, Problem> {
    if let error = JSONValidator.validate(json) { return .failure(Problem(.badRequest, "The member data is not JSON: \(error.description).")) }
    var buffer = ByteBuffer(capacity: json.byteCount)
    buffer.append(compacting: json)
    guard buffer.count <= PresenceLimits.dataBytes else {
      return .failure(Problem(.badRequest, "The member data can have at most \(PresenceLimits.dataBytes) bytes, but it has \(buffer.count)."))
    }
    return .success(buffer.freeze())
  }
}
