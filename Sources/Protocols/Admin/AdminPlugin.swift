internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Inspection
internal import Security

/// The routes for operators: health, status, metrics, commands, backups, what clients own, and the dashboard.
public struct AdminPlugin: Plugin {
  /// The longest `wait` at `/readyz/cluster`, in seconds.
  private static let maintenanceWaitSeconds = 600

  public init() {}

  public func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let status = StatusRoutes(registry)
    let forPeople: Route.Traits = [.isForPeople, .needsNoCluster]
    let health: Route.Traits = [.isPublic, .isHealthCheck, .acceptsAnyHost, .needsNoCluster, .isPipelined]
    http.add([.get, .head], "/healthz", health, Self.checkLiveness)
    http.add([.get, .head], "/readyz", health, Self.checkReadiness)
    http.add([.get, .head], "/readyz/cluster", [.isPublic, .needsNoCluster], Self.awaitMaintenance)
    http.add([.get, .head], "/metrics", forPeople.union(.isHealthCheck), for: .status) { request in
      request.edge.node.metrics {
        request.respond(.ok, type: "text/plain; version=0.0.4; charset=utf-8", $0)
      }
    }
    http.add([.get, .head], "/v1/cluster", forPeople.union(.isHealthCheck), for: .status, status.show)
    http.add([.get, .head], "/v1/cluster/events", [.isLongLived, .needsNoCluster], for: .status, status.subscribe)
    for command in [AdminCommand.drain, .resume] {
      http.add([.post], "/v1/cluster/nodes/*/\(command.name)", .needsNoCluster, for: .admin) {
        request throws(Problem) in
        try Self.run(command, request)
      }
    }
    http.add([.post], "/v1/cluster/nodes/*/leave", .needsNoCluster, for: .admin, Self.leave)
    http.add([.get, .head], "/v1/access", .needsNoCluster, AccessExplanation.respond)
    http.add([.get, .head], "/v1/revocations", for: .admin, RevocationRoutes.list)
    http.add([.post], "/v1/revocations", for: .server, RevocationRoutes.add)
    http.add([.delete], "/v1/revocations", for: .admin, RevocationRoutes.remove)
    http.add([.post], "/v1/devices", for: .admin, DeviceRoutes.create)
    http.add([.delete], "/v1/devices/*", for: .admin, DeviceRoutes.remove)
    http.add([.post], "/v1/devices/*/secret", for: .admin, DeviceRoutes.rotate)
    http.add([.put], "/v1/devices/*/permissions", for: .admin, DeviceRoutes.setPermissions)
    http.add([.get, .head], "/v1/backup", for: .backup, Backup.readPage)
    let audit = BackupAudit()
    http.add([.get, .head], "/v1/backup/log", for: .backup) { request throws(Problem) in
      try Backup.readLogs(request, audit)
    }
    let inspection = InspectionRoutes(inspector: registry.service())
    http.add([.get, .head], "/v1/cluster/history", .needsNoCluster, for: .status, status.showHistory)
    http.add([.get, .head], "/v1/cluster/topics", for: .admin, inspection.listTopics)
    http.add([.get, .head], "/v1/cluster/tree", for: .admin, inspection.listBranches)
    http.add([.get, .head], "/v1/consumers", for: .admin, inspection.listConsumers)
    http.add([.get, .head], "/v1/groups", for: .admin, inspection.listGroups)
    http.add([.get, .head], "/v1/owned", for: .admin, OwnedRoutes.list)
    http.add([.delete], "/v1/owned", for: .admin, OwnedRoutes.remove)
    RefusalRoutes.install(in: registry, http)
    TraceRoutes.install(in: registry, http)
    // The files contain no data. The dashboard asks for credentials itself, and sends them with its requests.
    for path in WebPage.paths {
      http.add([.get, .head], path, [.isPublic, .isPipelined, .needsNoCluster], WebPage(path).respond)
    }
  }

  private static func run(_ command: AdminCommand, _ request: Request) throws(Problem) {
    let node = try request.nameAsText()
    request.client.recordCommand("\(command.name) \(node)")
    request.edge.node.run(command, on: node, then: request.onSuccess { request.respond(.accepted, $0) })
  }

  private static func leave(_ request: Request) throws(Problem) {
    var isConfirmed = false
    try request.parameters { name, value throws(Problem) in
      guard name == "confirm" else { throw Problem(unknownParameter: name) }
      guard let truth = Bool(value) else { throw Problem(.badRequest, "confirm must be true or false.") }
      isConfirmed = truth
    }
    try run(.leave(isConfirmed: isConfirmed), request)
  }

  private static func checkLiveness(_ request: Request) throws(Problem) {
    if let reason = request.edge.node.notAliveReason { throw Problem(.unavailable, reason) }
    request.respond(text: "alive")
  }

  private static func checkReadiness(_ request: Request) throws(Problem) {
    if let reason = request.edge.node.notReadyReason { throw Problem(.unavailable, reason) }
    request.respond(text: "ready")
  }

  /// Responds when a broker can be stopped safely, or when `wait` is over.
  private static func awaitMaintenance(_ request: Request) throws(Problem) {
    var seconds = 0
    try request.parameters { name, value throws(Problem) in
      guard name == "wait" else {
        throw Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'. Only wait is supported.")
      }
      guard let wanted = Int(value.hasSuffix("s") ? String(value.dropLast()) : value),
        (0...maintenanceWaitSeconds).contains(wanted)
      else { throw Problem(.badRequest, "wait must be a number of seconds from 0 to \(maintenanceWaitSeconds).") }
      seconds = wanted
    }
    request.edge.node.awaitMaintenance(
      within: .seconds(seconds), while: { request.isWaiting },
      then: request.onSuccess { request.respond(text: $0.text) })
  }
}

extension Request {
  fileprivate func respond(text: String) {
    respond(.ok, type: "text/plain; charset=utf-8", Bytes(text + "\n"))
  }
}
