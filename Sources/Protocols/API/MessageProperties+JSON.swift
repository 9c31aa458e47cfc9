internal import Core
internal import EdgeKit
internal import JSON
internal import ShardAPI

/// The properties of an event that a client publishes as JSON.
extension MessageProperties {
  /// Reads a member of the event that is no other field of it.
  mutating func read(_ member: JSONMember, named name: String, in input: RawSpan) throws(Problem) {
    guard member.kind != .null else { return }
    switch name {
    case "properties": try add(object: member, in: input)
    case "responseTopic": responseTopic = try Self.text(member.kind, member.value, of: name, in: input)
    case "correlationData": correlationData = try Self.text(member.kind, member.value, of: name, in: input)
    case "correlationData_base64":
      var data = ByteBuffer()
      let text = try Self.text(member.kind, member.value, of: name, in: input)
      guard Base64.append(decoded: text.bytes, into: &data) else {
        throw Problem(.badRequest, "'\(name)' is not valid base64.")
      }
      correlationData = data.freeze()
    case "token", "access_token", "grant", "grants":
      throw Problem(
        .badRequest,
        "An event cannot have '\(name)', because all its subscribers would get it. Sign in before you publish.")
    default: try add(member, named: name, in: input)
    }
  }

  /// Copies `specversion` and `type` into the properties, where the MQTT binding of CloudEvents expects all attributes.
  mutating func completeCloudEvent(type: String) throws(Problem) {
    if self["specversion"] == nil { try add(Bytes("specversion"), Bytes("1.0")) }
    if self["type"] == nil, !type.isEmpty { try add(Bytes("type"), Bytes(type)) }
  }

  private mutating func add(object: JSONMember, in input: RawSpan) throws(Problem) {
    guard object.kind == .object else { throw Problem(.badRequest, "'properties' must be an object.") }
    var members = JSONObjectReader(input, in: object.value)
    while true {
      let member: JSONMember
      let name: String
      do throws(JSONError) {
        guard let next = try members.next() else { return }
        member = next
        name = try JSONText.name(of: member, in: input)
      } catch { throw Self.problem(error) }
      if member.kind != .null { try add(member, named: name, in: input) }
    }
  }

  /// Adds a property. An array adds one property of the same name for each element.
  private mutating func add(_ member: JSONMember, named name: String, in input: RawSpan) throws(Problem) {
    let nameBytes = Bytes(name)
    guard member.kind == .array else {
      return try add(nameBytes, try Self.text(member.kind, member.value, of: name, in: input))
    }
    var elements = JSONArrayReader(input, in: member.value)
    var values: [Bytes] = []
    while values.count <= Self.maximumCount {
      let element: JSONElement?
      do throws(JSONError) { element = try elements.next() } catch { throw Self.problem(error) }
      guard let element else { break }
      values.append(try Self.text(element.kind, element.range, of: name, in: input))
    }
    try add(nameBytes, values: values)
  }

  /// Numbers and booleans become text, as CloudEvents prescribes for headers.
  private static func text(_ kind: JSONKind, _ range: Range<Int>, of name: String, in input: RawSpan) throws(Problem)
    -> Bytes
  {
    if kind == .number || kind == .boolean { return Bytes(copying: input.extracting(range)) }
    guard kind == .string else {
      throw Problem(
        .badRequest,
        "The property '\(name.prefix(64))' must be a string, a number or a boolean. Put other values into 'data'.")
    }
    do throws(JSONError) { return Bytes(try JSONText.string(input, range)) } catch { throw problem(error) }
  }

  private static func problem(_ error: JSONError) -> Problem {
    Problem(.badRequest, "The event is not JSON: \(error.description).")
  }
}
