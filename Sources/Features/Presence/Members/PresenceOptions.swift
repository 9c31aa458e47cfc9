public import Core
public import EdgeKit
internal import JSON
internal import ShardAPI

/// The presence parameters of a read request: the topics to enter, the member, and the topics to watch. Each one is
/// validated as it is parsed.
public struct PresenceOptions {
  public var topicsToEnter: [Topic] = []
  public var memberID: Bytes?
  public var memberData: Bytes?
  public var topicsToWatch: [Topic] = []

  public init() {}

  public var isEmpty: Bool { topicsToEnter.isEmpty && memberID == nil && memberData == nil && topicsToWatch.isEmpty }

  /// The name under which the client enters: the one that it has chosen, or else that of its user.
  public func name(of client: Client) -> Bytes? { memberID ?? client.access.publicName }

  public mutating func addTopicToEnter(_ text: String) throws(Problem) {
    try PresenceOptions.add(text, to: &topicsToEnter, "enter")
  }

  public mutating func addTopicToWatch(_ text: String) throws(Problem) {
    try PresenceOptions.add(text, to: &topicsToWatch, "presence")
  }

  private static func add(_ text: String, to topics: inout [Topic], _ name: String) throws(Problem) {
    let topic: Topic
    do { topic = try Topic(text) } catch { throw Problem(.badRequest, "\(name): \(error.description).") }
    if topics.contains(topic) { return }
    guard topics.count < PresenceLimits.connectionTopics else {
      throw Problem(
        .badRequest, "A connection can use \(name) for at most \(PresenceLimits.connectionTopics) topics.")
    }
    topics.append(topic)
  }

  public mutating func setMemberID(_ text: String) throws(Problem) {
    guard let id = PresenceOptions.parseID(text) else { throw Problem(.badRequest, PresenceOptions.idRule("member")) }
    self.memberID = id
  }

  public mutating func setMemberData(_ json: RawSpan) throws(Problem) {
    memberData = try PresenceOptions.parseData(json).get()
  }

  /// Throws if a parameter is missing that another one requires.
  public func checkCombination() throws(Problem) {
    if topicsToEnter.isEmpty, memberID != nil { throw Problem(.badRequest, "member=NAME requires enter=TOPIC.") }
    if topicsToEnter.isEmpty, memberData != nil { throw Problem(.badRequest, "memberData requires enter=TOPIC.") }
  }

  // MARK: Validation for all transports

  /// Returns the member ID, or nil if `text` is not valid.
  public static func parseID(_ text: String, atMost limit: Int = PresenceLimits.idBytes) -> Bytes? {
    let isValid =
      (1...limit).contains(text.utf8.count) && text.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f }
    return isValid ? Bytes(text) : nil
  }

  public static func idRule(_ name: String) -> String {
    "\(name) must be 1 to \(PresenceLimits.idBytes) bytes without control characters."
  }

  /// Returns the member's data as JSON on a single line.
  public static func parseData(_ json: RawSpan) -> Result<Bytes, Problem> {
    if let error = JSONValidator.validate(json) {
      return .failure(Problem(.badRequest, "The member data is not JSON: \(error.description)."))
    }
    var buffer = ByteBuffer(capacity: json.byteCount)
    buffer.append(compacting: json)
    guard buffer.count <= PresenceLimits.dataBytes else {
      return .failure(
        Problem(
          .badRequest, "The member data can have at most \(PresenceLimits.dataBytes) bytes, but it has \(buffer.count)."
        ))
    }
    return .success(buffer.freeze())
  }
}
