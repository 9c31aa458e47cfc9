internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import ManagedAccess

/// `/v1/devices`: administrators manage users with generated secrets. `DeviceList` lists them.
enum DeviceRoutes {
  private typealias List = AccessLists<Device>

  private static let nameRule =
    "The name of a device has 1 to \(Device.maximumNameLength) letters, digits, '.', '_', '@' and '-', and begins with a letter or a digit."
  private static var notFound: Problem { Problem(.notFound, "There is no device with this name.") }

  static func create(_ request: Request) throws(Problem) {
    let body = try List.body(of: request, fields: ["names", "permissions"])
    guard let values = body["names"]?.array, (1...ListLimits.rowsPerMessage).contains(values.count) else {
      throw Problem(
        .badRequest,
        "'names' must be a list of 1 to \(ListLimits.rowsPerMessage) names. Create more devices with several requests.")
    }
    let names = values.map { $0.string ?? "" }
    if let wrong = names.firstIndex(where: { !Device.isName($0) }) {
      throw Problem(.badRequest, "Name \(wrong + 1) is not valid. \(nameRule)")
    }
    guard Set(names).count == names.count else { throw Problem(.badRequest, "'names' contains a name twice.") }
    let permissions = try permissions(in: body) ?? ""
    let devices = names.map { (name: $0, secret: DeviceSecret.generate { request.edge.randomNumber() }) }
    let change = DeviceChange.create(
      devices.map { (name: Bytes($0.name), secret: DeviceSecret(of: Bytes($0.secret))) },
      permissions: Bytes(permissions))
    let command =
      "create device \(names[0])" + (names.count > 1 ? " and \(names.count - 1) more" : "")
      + (permissions.isEmpty ? "" : ": \(permissions)")
    try List.change(change, command, request) { _ in
      let items = Bytes.object { json in
        json.array("items") { json in
          for device in devices { json.object { write(device.name, secret: device.secret, &$0) } }
        }
      }
      request.respond(.created, items)
    }
  }

  static func rotate(_ request: Request) throws(Problem) {
    var grace = TimeSpan.zero
    try request.parameters { parameter, value throws(Problem) in
      guard parameter == "grace" else { throw Problem(unknownParameter: parameter) }
      guard let span = try? TimeSpan(reading: value), span <= DeviceChange.longestGrace else {
        throw Problem(
          .badRequest, "'grace' must be a duration of at most \(DeviceChange.longestGrace.text), such as 30m or 24h.")
      }
      grace = span
    }
    let name = try name(in: request)
    let secret = DeviceSecret.generate { request.edge.randomNumber() }
    let change = DeviceChange.rotate(Bytes(name), to: DeviceSecret(of: Bytes(secret)), grace: grace)
    try List.change(change, "rotate the secret of device \(name)", request) { device throws(Problem) in
      guard device != nil else { throw notFound }
      request.respond(json: { write(name, secret: secret, &$0) })
    }
  }

  static func setPermissions(_ request: Request) throws(Problem) {
    let name = try name(in: request)
    guard let permissions = try permissions(in: List.body(of: request, fields: ["permissions"])) else {
      throw Problem(.badRequest, "'permissions' is missing.")
    }
    try List.change(
      .setPermissions(Bytes(name), to: Bytes(permissions)), "set the permissions of device \(name): \(permissions)",
      request
    ) { device throws(Problem) in
      guard let device else { throw notFound }
      request.respond(json: { json in
        json.member("name", name)
        json.members(of: device)
      })
    }
  }

  static func remove(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
    let name = try name(in: request)
    try List.change(.remove(Bytes(name)), "delete device \(name)", request) { device in
      AccessLists<Sighting>.ask(.change(.forget(Bytes(name))), request) { _ in
        request.respond(json: { $0.member("removed", device == nil ? 0 : 1) })
      }
    }
  }

  private static func name(in request: Request) throws(Problem) -> String {
    let name = try request.nameAsText()
    guard Device.isName(name) else { throw Problem(.badRequest, nameRule) }
    return name
  }

  private static func permissions(in body: JSONValue) throws(Problem) -> String? {
    guard let text = try body.text("permissions", atMost: Device.maximumPermissionsLength) else { return nil }
    do throws(AccessFileError) { _ = try AccessFile.permissions(parsing: text) } catch {
      throw Problem(
        .badRequest, "'permissions' is not valid: \(error.problem)\(error.hint.isEmpty ? "" : "; \(error.hint)").")
    }
    return text
  }

  private static func write(_ name: String, secret: String, _ json: inout JSONBuilder) {
    json.member("name", name)
    json.member("secret", secret)
  }
}
