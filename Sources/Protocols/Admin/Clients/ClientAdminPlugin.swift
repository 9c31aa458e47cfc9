internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Security

/// Lists clients and devices, disconnects them, and publishes connects and disconnects.
public struct ClientAdminPlugin: Plugin {
  private static let events = Option(
    "client-events", "MODE", .choice(ClientEvents.Mode.allCases.map(\.rawValue)),
    default: ClientEvents.Mode.live.rawValue,
    "connects and disconnects on the topic $tidings/clients: live (for current subscribers), stored (also with subscriptions and positions), or off",
    mustAgree: true)
  public static let options = [events]

  private let mode: ClientEvents.Mode

  public init(_ values: OptionValues) { mode = values.text(Self.events).flatMap(ClientEvents.Mode.init) ?? .live }

  public var storesEvents: Bool { mode == .stored }

  public func install(in registry: Registry) {
    let directory = registry.add(ClientDirectory(registry))
    registry.add(ClientEvents(registry, mode, directory))
    let http: HTTPService = registry.service()
    http.add([.get, .head], "/v1/clients", for: .admin, ClientRoutes.list)
    http.add([.delete], "/v1/clients", for: .server, ClientRoutes.disconnectAll)
    http.add([.get, .head], "/v1/clients/*", for: .admin, ClientRoutes.show)
    http.add([.delete], "/v1/clients/*", for: .admin, ClientRoutes.disconnect)
    http.add([.get, .head], "/v1/devices", for: .admin) { request throws(Problem) in try DeviceList(request).start() }
    http.add([.get, .head], "/v1/devices/*", for: .admin) { request throws(Problem) in try DevicePage(request).start() }
  }
}

/// How much is shown of a client or a session.
enum ShownLimits {
  static let filtersInList = 3
  static let filtersInDetail = 1000
  /// The connections of one device, and its sessions.
  static let partsOfDevice = 10
}
