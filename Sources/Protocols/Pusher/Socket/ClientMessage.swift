internal import Core
internal import Presence
internal import EdgeKit
internal import JSON

/// What a client sends.
enum ClientMessage {
  case ping, pong
  /// The name is not checked yet, because the error names its channel.
  case subscribe(String, auth: String?, channelData: String?)
  case unsubscribe(Channel)
  case signIn(auth: String, userData: String)
  case event(String, Channel, data: Bytes, isJSON: Bool)

  init(_ text: Bytes) throws(Problem) {
    let message = try JSONValue(object: text, called: "The message")
    let event = try message.text("event")
    switch event {
    case "pusher:ping": self = .ping
    case "pusher:pong": self = .pong
    case "pusher:subscribe":
      let data = try Self.data(of: message)
      let channelData = try data.optionalText("channel_data")
      self = .subscribe(try data.text("channel"), auth: try data.optionalText("auth"), channelData: channelData)
    case "pusher:unsubscribe": self = .unsubscribe(try Channel(Self.data(of: message).text("channel")))
    case "pusher:signin":
      let data = try Self.data(of: message)
      self = .signIn(auth: try data.text("auth"), userData: try data.text("user_data"))
    case _ where event.hasPrefix("client-"):
      let value = message["data"]
      let data = value?.string.map { Bytes($0) } ?? value.map { text.slice($0.range) } ?? Bytes("{}")
      self = .event(event, try Channel(message.text("channel")), data: data, isJSON: value?.kind != .string)
    default:
      throw Problem(
        .badRequest, "Unsupported event '\(String(event, cutAt: 64))'. Events of clients begin with client-")
    }
  }

  /// Some clients send the object within a string.
  private static func data(of message: JSONValue) throws(Problem) -> JSONValue {
    if let data = message["data"], data.kind == .object { return data }
    return try JSONValue(object: Bytes(message["data"]?.string ?? ""), called: "The field data")
  }
}

/// A user as signed by the application, for a presence channel or for the whole connection.
///
/// As a member, the user `ann` of the application `shop` has the name `shop:ann`, as everywhere in Tidings. Anyone else
/// who enters the topic, such as a token's user `ann`, gets an ID that no user of the application can have:
/// `tidings:ann`.
struct PusherUser {
  static let foreignPrefix = "tidings:"

  let id: String
  /// Pages compare the IDs of members with their own numbers, so a number must come back as one.
  let isNumber: Bool
  /// JSON on one line, or empty.
  let data: Bytes

  var info: Bytes { data.isEmpty ? Bytes("null") : data }
  var isForeign: Bool { id.utf8.starts(with: Self.foreignPrefix.utf8) }

  func name(in application: String) -> Bytes { Bytes("\(application):\(id)") }

  init(_ member: Holding) {
    let name = member.key.array
    let prefix = (member.application + ":").utf8
    let rest = name.dropFirst(prefix.count)
    let isOwn = name.starts(with: prefix) && !rest.isEmpty && !rest.starts(with: Self.foreignPrefix.utf8)
    id = isOwn ? String(decoding: rest, as: UTF8.self) : Self.foreignPrefix + member.key.text
    isNumber = member.announcer == Announcements.announcerOfNumbers
    data = member.value
  }

  func addID(as name: StaticString?, to json: inout JSONBuilder) {
    if isNumber, let number = Int(id) { json.member(name, number) } else { json.member(name, id) }
  }

  init(channelData: String) throws(Problem) { try self.init(Bytes(channelData), called: "channel_data", "user_id") }
  init(userData: String) throws(Problem) { try self.init(Bytes(userData), called: "user_data", "id") }

  private init(_ text: Bytes, called name: String, _ idField: String) throws(Problem) {
    let object = try JSONValue(object: text, called: "The field \(name)")
    id = object[idField]?.userID ?? ""
    isNumber = object[idField]?.kind == .number
    var line = ByteBuffer()
    if let info = object["user_info"] { line.append(compacting: text.bytes.extracting(info.range)) }
    data = line.freeze().compacted
    let isPlain = id.unicodeScalars.allSatisfy {
      $0.properties.generalCategory != .control && !$0.properties.isNoncharacterCodePoint
    }
    guard isPlain, (1...PusherLimits.nameLength).contains(id.utf8.count) else {
      throw Problem(.badRequest, "In \(name), \(idField) must be one line of 1 to \(PusherLimits.nameLength) bytes.")
    }
    guard data.count < PresenceLimits.valueBytes else {
      throw Problem(.contentTooLarge, "In \(name), user_info must have less than \(PresenceLimits.valueBytes) bytes.")
    }
  }
}

extension JSONValue {
  init(object text: Bytes, called subject: String) throws(Problem) {
    do throws(JSONError) { self = try JSONValue(parsing: text.bytes) } catch {
      throw Problem(.badRequest, "\(subject) is not JSON: \(error.description).")
    }
    guard kind == .object else { throw Problem(.badRequest, "\(subject) must be a JSON object.") }
  }

  var userID: String? { string ?? integer?.description }

  func text(_ name: String) throws(Problem) -> String {
    guard let text = self[name]?.string else { throw Problem(.badRequest, "The field \(name) must be a string.") }
    return text
  }

  /// Libraries leave out what they do not have, or send null, or an empty string.
  func optionalText(_ name: String) throws(Problem) -> String? {
    guard let value = self[name], !value.isNull, value.string != "" else { return nil }
    return try text(name)
  }
}
