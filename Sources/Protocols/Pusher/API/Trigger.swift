internal import Core
internal import Presence
internal import EdgeKit
internal import JSON

/// One event that a server sends to one channel, and what it wants to know about the channel.
struct Trigger {
  let event: ChannelEvent
  let info: ChannelInfo?

  /// Decodes the body of `/events`.
  static func all(inEvent body: Bytes) throws(Problem) -> [Trigger] {
    let object = try JSONValue(object: body, called: "The body")
    guard let list = object["channels"], !list.isNull else { return try all(in: object, for: [object.text("channel")]) }
    let names = list.array?.compactMap(\.string) ?? []
    guard names.count == list.array?.count, (1...PusherLimits.channelsPerEvent).contains(names.count) else {
      throw Problem(.badRequest, "The field channels must be a list of 1 to \(PusherLimits.channelsPerEvent) names.")
    }
    return try all(in: object, for: Set(names).sorted())
  }

  /// Decodes the body of `/batch_events`.
  static func all(inBatch body: Bytes) throws(Problem) -> [Trigger] {
    let batch = try JSONValue(object: body, called: "The body")["batch"]?.array
    guard let batch, batch.count <= PusherLimits.eventsPerBatch else {
      throw Problem(.badRequest, "The field batch must be a list of at most \(PusherLimits.eventsPerBatch) events.")
    }
    var triggers: [Trigger] = []
    for object in batch { triggers += try all(in: object, for: [object.text("channel")]) }
    return triggers
  }

  private static func all(in object: JSONValue, for names: [String]) throws(Problem) -> [Trigger] {
    let name = try object.text("name")
    let data = Bytes(try object.text("data"))
    let socket = try object.optionalText("socket_id").map(SocketID.init(_:))
    let info = try object.optionalText("info").map(ChannelInfo.init)
    let channels = try names.map(Channel.init(_:))
    guard channels.count == 1 || !channels.contains(where: \.isEncrypted) else {
      throw Problem(.badRequest, "An event for an encrypted channel cannot have other channels.")
    }
    guard channels.count == 1 || channels.count * data.count <= RequestLimits.unansweredBytes else {
      throw Problem(
        .contentTooLarge, "The data for all channels together can have \(RequestLimits.unansweredBytes) bytes.")
    }
    return channels.map {
      Trigger(event: ChannelEvent(name: name, channel: $0, data: data, source: .server(except: socket)), info: info)
    }
  }
}

/// The parameter `info`.
struct ChannelInfo {
  private(set) var wantsUsers = false
  private var wantsSubscriptions = false

  init(_ list: String) throws(Problem) {
    for name in list.split(separator: ",") {
      switch name {
      case "user_count": wantsUsers = true
      case "subscription_count": wantsSubscriptions = true
      default: throw Problem(.badRequest, "The parameter info can have user_count and subscription_count.")
      }
    }
  }

  func add(_ summary: HoldingSummary?, of channel: Channel, to json: inout JSONBuilder) {
    if wantsUsers, channel.kind == .presence { json.member("user_count", summary?.members ?? 0) }
    if wantsSubscriptions { json.member("subscription_count", summary?.subscribers ?? 0) }
  }
}
