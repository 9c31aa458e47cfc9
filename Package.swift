// swift-tools-version: 6.2
import Foundation
import PackageDescription

// The table of all modules, each after the modules that it uses. A module may import only the modules in its row. The
// build checks this with `--explicit-target-dependency-import-check error`, and Tests/Unit/Tidy checks the other rules.

enum Kind {
  /// Uses no socket, file, clock, thread, random source or logger.
  case pure
  /// A pure module that sees only what others make `public`: a protocol or a feature.
  case plugin
  /// May use sockets, files and threads.
  case shell
  /// A shell that is a program.
  case program
}

/// How much time a node spends in a module. Four fifths of the compiler's time go into optimising, so each build
/// optimises only the modules that it needs to be fast.
enum Heat {
  /// Every message passes through it, or every step of a simulation. All builds optimise it.
  case hot
  /// Publishes pass through it, and the tests count their allocations. All builds optimise it, but the quick build still
  /// checks exclusive access in it.
  case busy
  /// The long tests spend their time in it. The quick build does not optimise it.
  case warm
  /// Only a release optimises it.
  case cold
}

struct Module {
  let path: String
  let kind: Kind
  var heat = Heat.warm
  /// For modules that parse what arrives from the network. The compiler then rejects every use of a pointer that is not
  /// marked `unsafe`, and Tests/Unit/Tidy lists the few files that may have this mark.
  var isMemorySafe = false
  let imports: [String]

  var name: String { String(path.split(separator: "/").last!) }
}

let modules: [Module] = [
  Module(path: "Sources/Base/Core", kind: .pure, heat: .hot, imports: ["CISAL"]),
  Module(path: "Sources/Base/Clocks", kind: .pure, heat: .hot, imports: ["Core"]),
  Module(path: "Sources/Base/Hosting", kind: .pure, heat: .hot, imports: ["Core", "Clocks"]),
  Module(path: "Sources/Base/JSON", kind: .pure, isMemorySafe: true, imports: ["Core"]),
  Module(path: "Sources/Protocols/Codecs/HTTP", kind: .pure, heat: .hot, isMemorySafe: true, imports: ["Core"]),
  Module(path: "Sources/Protocols/Codecs/HTTP2", kind: .pure, isMemorySafe: true, imports: ["Core", "CNGHTTP2"]),
  Module(path: "Sources/Protocols/Codecs/SSE", kind: .pure, heat: .hot, isMemorySafe: true, imports: ["Core"]),
  Module(
    path: "Sources/Protocols/Codecs/WebSocket", kind: .pure, isMemorySafe: true,
    imports: ["Core", "HTTP", "CISAL", "CZlib", "COpenSSL"]),
  Module(path: "Sources/Protocols/Codecs/MQTT", kind: .pure, heat: .busy, isMemorySafe: true, imports: ["Core"]),
  Module(path: "Sources/Edge/Security", kind: .pure, imports: ["Core"]),
  Module(path: "Sources/Edge/Access", kind: .pure, imports: ["Core", "JSON", "Security", "COpenSSL"]),
  Module(path: "Sources/Base/ShardAPI", kind: .pure, heat: .hot, imports: ["Core"]),
  Module(path: "Sources/Edge/Routing", kind: .pure, heat: .hot, imports: ["Core", "ShardAPI"]),
  Module(path: "Sources/Edge/Reading", kind: .pure, heat: .hot, imports: ["Core", "ShardAPI"]),
  Module(
    path: "Sources/Edge/EdgeKit", kind: .pure, heat: .hot,
    imports: ["Core", "Clocks", "Hosting", "JSON", "Security", "Access", "ShardAPI", "Reading"]),
  Module(path: "Sources/Broker/FeatureKit", kind: .pure, heat: .busy, imports: ["Core", "ShardAPI"]),
  Module(
    path: "Sources/Features/Consumers", kind: .plugin,
    imports: ["Core", "ShardAPI", "Reading", "EdgeKit", "FeatureKit"]),
  Module(
    path: "Sources/Features/Presence", kind: .plugin,
    imports: ["Core", "Clocks", "JSON", "Security", "ShardAPI", "Reading", "EdgeKit", "FeatureKit"]),
  Module(path: "Sources/Features/Failures", kind: .plugin, imports: ["Core", "Access", "ShardAPI", "EdgeKit"]),
  Module(
    path: "Sources/Features/ConsumerGroups", kind: .plugin,
    imports: ["Core", "Clocks", "ShardAPI", "Reading", "EdgeKit", "FeatureKit", "Failures"]),
  Module(
    path: "Sources/Protocols/MQTTSessions", kind: .plugin,
    imports: ["Core", "ShardAPI", "FeatureKit", "MQTT", "ConsumerGroups"]),
  Module(
    path: "Sources/Features/Inspection", kind: .plugin, heat: .cold,
    imports: ["Core", "Clocks", "ShardAPI", "Reading", "EdgeKit", "FeatureKit", "Consumers", "ConsumerGroups"]),
  Module(path: "Sources/Features/Streams", kind: .plugin, imports: ["Core", "ShardAPI", "FeatureKit"]),
  Module(
    path: "Sources/Features/ManagedAccess", kind: .plugin,
    imports: ["Core", "Clocks", "JSON", "Access", "ShardAPI", "EdgeKit", "FeatureKit"]),
  Module(
    path: "Sources/Features/Webhooks", kind: .plugin,
    imports: ["Core", "JSON", "ShardAPI", "Reading", "EdgeKit", "FeatureKit", "Failures", "COpenSSL"]),
  Module(path: "Sources/Features/Postgres", kind: .plugin, imports: ["Core", "JSON", "ShardAPI", "EdgeKit"]),
  Module(path: "Sources/Cluster/Gossip", kind: .pure, heat: .hot, isMemorySafe: true, imports: ["Core"]),
  Module(path: "Sources/Cluster/Sealing", kind: .pure, imports: ["Core", "Gossip", "COpenSSL"]),
  Module(path: "Sources/Cluster/Placement", kind: .pure, imports: ["Core"]),
  Module(path: "Sources/Broker/Journal", kind: .pure, heat: .hot, imports: ["Core"]),
  Module(path: "Sources/Broker/WAL", kind: .pure, heat: .busy, imports: ["Core", "Journal"]),
  Module(path: "Sources/Cluster/Raft", kind: .pure, heat: .hot, imports: ["Core"]),
  Module(
    path: "Sources/Broker/Shard", kind: .pure, heat: .hot, imports: ["Core", "ShardAPI", "FeatureKit", "COpenSSL"]),
  Module(
    path: "Sources/Edge/Edge", kind: .pure, heat: .hot,
    imports: ["Core", "Clocks", "Security", "Access", "ShardAPI", "Reading", "EdgeKit"]),
  Module(
    path: "Sources/Protocols/HTTPServer", kind: .plugin, heat: .hot,
    imports: [
      "Core", "Clocks", "JSON", "Security", "Access", "ShardAPI", "EdgeKit", "HTTP", "HTTP2", "SSE", "WebSocket",
    ]),
  Module(
    path: "Sources/Protocols/API", kind: .plugin, heat: .busy,
    imports: [
      "Core", "JSON", "Security", "Access", "ShardAPI", "Reading", "EdgeKit", "Consumers", "Presence",
      "ConsumerGroups", "HTTP", "SSE", "HTTPServer",
    ]),
  Module(
    path: "Sources/Protocols/WebSocketAPI", kind: .plugin,
    imports: [
      "Core", "JSON", "Access", "ShardAPI", "Reading", "EdgeKit", "Consumers", "Presence", "ConsumerGroups",
      "HTTP",
      "WebSocket", "HTTPServer", "API",
    ]),
  Module(
    path: "Sources/Protocols/DurableStreams", kind: .plugin,
    imports: ["Core", "JSON", "Security", "ShardAPI", "Reading", "EdgeKit", "Streams", "HTTP", "SSE", "HTTPServer"]),
  Module(
    path: "Sources/Protocols/Mercure", kind: .plugin,
    imports: ["Core", "JSON", "Access", "ShardAPI", "Reading", "EdgeKit", "Presence", "HTTP", "SSE", "HTTPServer"]),
  Module(
    path: "Sources/Protocols/MQTTServer", kind: .plugin, heat: .busy,
    imports: [
      "Core", "Clocks", "JSON", "Security", "Access", "ShardAPI", "Reading", "EdgeKit", "MQTTSessions",
      "ConsumerGroups",
      "MQTT", "HTTP", "WebSocket", "HTTPServer",
    ]),
  Module(
    path: "Sources/Protocols/Redis", kind: .plugin,
    imports: ["Core", "Security", "Access", "ShardAPI", "Reading", "EdgeKit", "Presence"]),
  Module(
    path: "Sources/Protocols/Pusher", kind: .plugin,
    imports: [
      "Core", "JSON", "Access", "ShardAPI", "Reading", "EdgeKit", "Presence", "Webhooks", "HTTP", "WebSocket",
      "HTTPServer",
      "COpenSSL",
    ]),
  Module(
    path: "Sources/Protocols/Admin", kind: .plugin, heat: .cold,
    imports: [
      "Core", "JSON", "Security", "Access", "ShardAPI", "EdgeKit", "Consumers", "MQTTSessions", "ConsumerGroups",
      "HTTP",
      "SSE", "HTTPServer", "API", "CWeb", "ManagedAccess", "FeatureKit", "Inspection", "Clocks", "Reading", "MQTT",
      "Webhooks", "Failures", "WebSocket",
    ]),
  Module(
    path: "Sources/Broker/Replica", kind: .pure, heat: .hot,
    imports: ["Core", "Clocks", "Journal", "Shard", "ShardAPI", "Raft", "FeatureKit", "Placement"]),
  Module(
    path: "Sources/Programs/Restore", kind: .pure, heat: .cold,
    imports: [
      "Core", "ShardAPI", "Journal", "Shard", "Replica", "MQTT", "FeatureKit", "Consumers", "MQTTSessions",
      "ConsumerGroups", "Streams", "Access", "ManagedAccess", "Webhooks", "Presence",
    ]),
  Module(
    path: "Sources/Cluster/Wire", kind: .pure, heat: .hot, imports: ["Core", "ShardAPI", "Raft", "Gossip", "Placement"]),
  Module(
    path: "Sources/Cluster/Links", kind: .pure, heat: .hot,
    imports: ["Core", "Clocks", "Hosting", "Gossip", "Sealing", "Wire"]),
  Module(path: "Sources/Broker/Disks", kind: .pure, heat: .busy, imports: ["Core", "Hosting", "Journal", "WAL"]),
  Module(
    path: "Sources/Broker/Broker", kind: .pure, heat: .busy,
    imports: [
      "Core", "Hosting", "ShardAPI", "Journal", "WAL", "Raft", "Shard", "Replica", "Placement", "Disks",
      "FeatureKit",
    ]),
  Module(path: "Sources/Node/Logging", kind: .pure, imports: ["Core", "Hosting", "JSON"]),
  Module(
    path: "Sources/Node/Configuration", kind: .pure, heat: .cold,
    imports: [
      "Core", "Routing", "Hosting", "JSON", "Security", "Access", "ShardAPI", "EdgeKit", "FeatureKit", "Consumers",
      "Presence",
      "ConsumerGroups", "MQTTSessions", "Inspection", "Streams", "ManagedAccess", "Webhooks",
      "Failures", "Postgres", "Pusher", "Mercure",
      "Sealing", "HTTPServer", "API", "WebSocketAPI", "DurableStreams", "MQTTServer", "Redis", "Admin", "Links",
      "Broker", "Logging",
    ]),
  Module(
    path: "Sources/Node/Node", kind: .pure, heat: .busy,
    imports: [
      "Core", "Routing", "Clocks", "Hosting", "JSON", "HTTP", "Security", "Access", "ShardAPI", "EdgeKit", "FeatureKit",
      "Gossip",
      "Sealing", "Placement", "Journal", "WAL", "Raft", "Edge", "HTTPServer", "Replica", "Wire", "Links", "Disks",
      "Shard", "Broker", "Logging", "Configuration", "Reading",
    ]),
  Module(
    path: "Tests/Simulation/Simulator", kind: .pure, heat: .hot,
    imports: [
      "Core", "Routing", "Clocks", "Hosting", "JSON", "HTTP", "SSE", "WebSocket", "MQTT", "Access", "Journal",
      "WAL",
      "Disks", "Shard", "ShardAPI", "Reading", "Raft", "Sealing", "Links", "EdgeKit", "MQTTServer", "Replica", "Broker",
      "Logging", "Configuration", "Node", "MQTTSessions", "CNGHTTP2", "COpenSSL", "FeatureKit", "HTTPServer",
      "Security", "Wire",
    ]),
  Module(
    path: "Sources/System/Linux", kind: .shell, heat: .hot, imports: ["Core", "Hosting", "Journal", "Disks", "CLinux"]),
  Module(path: "Sources/System/TLS", kind: .shell, imports: ["Core", "Gossip", "Sealing", "COpenSSL"]),
  Module(
    path: "Sources/System/OutgoingHTTP", kind: .shell, heat: .cold, imports: ["Core", "JSON", "HTTP", "SSE", "CCurl"]),
  Module(
    path: "Sources/System/SecureLinks", kind: .shell, imports: ["Core", "Sealing", "TLS", "Hosting", "Linux", "Links"]),
  Module(
    path: "Sources/System/Server", kind: .shell,
    imports: [
      "Core", "Clocks", "Hosting", "HTTP", "Access", "Sealing", "Disks", "Links", "EdgeKit", "Logging", "Configuration",
      "Node", "Linux", "TLS",
      "OutgoingHTTP", "SecureLinks", "CPostgres",
    ]),
  Module(
    path: "Tests/Tools/Bench", kind: .shell, heat: .cold, imports: ["Core", "JSON", "HTTP", "WebSocket", "CLinux"]),
  Module(
    path: "Sources/Programs/Terminal", kind: .shell, heat: .cold, imports: ["Core", "Configuration", "OutgoingHTTP"]),
  Module(
    path: "Sources/Programs/Commands", kind: .shell, heat: .cold,
    imports: [
      "Core", "JSON", "HTTP", "ShardAPI", "Journal", "Replica", "Disks", "Linux", "TLS", "Access",
      "Configuration", "OutgoingHTTP", "Terminal", "Restore", "EdgeKit", "COpenSSL", "CWeb", "Hosting",
    ]),
  Module(
    path: "Sources/Programs/tidings", kind: .program, heat: .cold,
    imports: [
      "Core", "JSON", "HTTP", "Disks", "Linux", "Server", "Access", "Configuration", "Node", "OutgoingHTTP", "Terminal",
      "Commands",
    ]),
  Module(
    path: "Tests/Tools/tidings-lab", kind: .program, heat: .cold,
    imports: ["Core", "Linux", "Configuration", "OutgoingHTTP", "Terminal", "Bench", "Simulator"]),
]

let strict: [SwiftSetting] = [
  .enableUpcomingFeature("ExistentialAny"),
  .enableUpcomingFeature("InternalImportsByDefault"),
  .enableUpcomingFeature("MemberImportVisibility"),
  .enableExperimentalFeature("Lifetimes"),
]

/// The three builds. Each has its own folder, see cluster/lib.sh, and `TIDINGS_BUILD` chooses one.
enum Build: String {
  /// What `cluster/up` and `Tests/run` use. It has assertions, and checks exclusive access in all but the hot modules.
  case quick
  /// What the searches for new seeds use. It has assertions, and checks exclusive access everywhere.
  case checked
  /// What is shipped and measured. It omits assertions and the checks of exclusive access, which cost time.
  case release

  func optimises(_ heat: Heat) -> Bool {
    switch self {
    case .quick: heat == .hot || heat == .busy
    case .checked: heat != .cold
    case .release: true
    }
  }

  /// With `-enable-testing`, the unit tests use the same compiled modules as the programs.
  func checks(_ heat: Heat) -> [String] {
    switch self {
    case .quick where heat == .hot: ["-assert-config", "Debug", "-enable-testing", "-enforce-exclusivity=unchecked"]
    case .quick, .checked: ["-assert-config", "Debug", "-enable-testing"]
    case .release: ["-enforce-exclusivity=unchecked"]
    }
  }
}

guard let build = Build(rawValue: Context.environment["TIDINGS_BUILD"] ?? "release") else {
  fatalError("TIDINGS_BUILD must be quick, checked or release")
}
@MainActor func release(_ heat: Heat) -> [SwiftSetting] {
  [.unsafeFlags(build.checks(heat) + ["-cross-module-optimization"], .when(configuration: .release))]
}

/// Without optimisation, the compiler would by default write the module in a second process, which repeats part of the
/// work.
let unoptimised = ["-Onone", "-no-emit-module-separately-wmo"]

func dependencies(_ names: [String]) -> [Target.Dependency] {
  names.map { .byName(name: $0) }
}

let cTargets: [Target] =
  ["CLinux", "CWeb"].map {
    .target(name: $0, path: "Sources/System/C/\($0)", cSettings: [.define("_GNU_SOURCE")])
  } + [
    .systemLibrary(
      name: "CISAL", path: "Sources/System/C/CISAL", pkgConfig: "libisal", providers: [.apt(["libisal-dev"])]),
    .systemLibrary(name: "CZlib", path: "Sources/System/C/CZlib", pkgConfig: "zlib", providers: [.apt(["zlib1g-dev"])]),
    .systemLibrary(
      name: "CNGHTTP2", path: "Sources/System/C/CNGHTTP2", pkgConfig: "libnghttp2",
      providers: [.apt(["libnghttp2-dev"])]),
    .systemLibrary(
      name: "CCurl", path: "Sources/System/C/CCurl", pkgConfig: "libcurl", providers: [.apt(["libcurl4-openssl-dev"])]),
    .systemLibrary(
      name: "CPostgres", path: "Sources/System/C/CPostgres", pkgConfig: "libpq", providers: [.apt(["libpq-dev"])]),
    .systemLibrary(
      name: "COpenSSL", path: "Sources/System/C/COpenSSL", pkgConfig: "openssl", providers: [.apt(["libssl-dev"])]),
  ]

/// With `TIDINGS_MODULE=Journal`, the package contains only that module, its dependencies and its tests. Building and
/// testing then takes seconds. Without the variable, the package contains everything.
let chosenModule = Context.environment["TIDINGS_MODULE"]

/// Returns the module and all its direct and indirect dependencies.
func closure(of name: String) -> Set<String> {
  guard let module = modules.first(where: { $0.name == name }) else { return [name] }
  return module.imports.reduce(into: [name]) { $0.formUnion(closure(of: $1)) }
}

let otherFiles = ["Admin": ["Clients/README.md", "Webhooks/README.md", "Web"], "Postgres": ["schema.sql"]]

let moduleTargets: [Target] = modules.map { module in
  var settings = strict + release(module.heat) + (build.optimises(module.heat) ? [] : [.unsafeFlags(unoptimised)])
  if module.isMemorySafe { settings += [.strictMemorySafety(), .treatWarning("StrictMemorySafety", as: .error)] }
  if module.kind == .program {
    if build == .quick { settings.append(.define("QUICK_BUILD")) }
    return .executableTarget(
      name: module.name, dependencies: dependencies(module.imports), path: module.path, swiftSettings: settings)
  }
  return .target(
    name: module.name,
    dependencies: dependencies(module.imports),
    path: module.path,
    exclude: ["README.md"] + otherFiles[module.name, default: []],
    packageAccess: module.kind != .plugin,
    swiftSettings: settings)
}

/// The modules that all tests can import.
let testSupport = ["Core", "TestSupport"]
/// The tests of shards, replicas and the wire run with all features.
let features = [
  "FeatureKit", "Consumers", "Presence", "MQTTSessions", "ConsumerGroups", "Streams",
]

/// Optimising the tests themselves only pays if they run long simulations.
///
/// The tests of Raft are called AboutRaft. SwiftPM starts targets in descending order of their names, so it builds all
/// tests after the product, and while a large module occupies only one core.
func tests(_ folder: String, _ imports: [String], exclude: [String] = [], isOptimised: Bool = false) -> Target {
  .testTarget(
    name: "About" + folder.split(separator: "/").last!,
    dependencies: dependencies(imports + testSupport.filter { !imports.contains($0) }),
    path: "Tests/\(folder)",
    exclude: exclude,
    swiftSettings: strict + (isOptimised ? [] : [.unsafeFlags(unoptimised)]))
}

let testTargets: [Target] =
  [
    .target(
      name: "TestSupport", dependencies: ["Core"], path: "Tests/Unit/TestSupport",
      swiftSettings: strict + release(.warm)),
    tests("Unit/Base/Core", ["Core"]),
    tests("Unit/Base/Clocks", ["Clocks"], isOptimised: true),
    tests("Unit/Base/JSON", ["JSON"]),
    tests("Unit/Protocols/Codecs/HTTP", ["HTTP"]),
    tests("Unit/Protocols/Codecs/HTTP2", ["HTTP2", "Clocks", "CNGHTTP2"]),
    tests("Unit/Protocols/Codecs/SSE", ["SSE"]),
    tests("Unit/Protocols/Codecs/WebSocket", ["WebSocket", "HTTP"]),
    tests("Unit/Protocols/Codecs/MQTT", ["MQTT"]),
    tests("Unit/Protocols/Mercure", ["Mercure"]),
    tests("Unit/Edge/Security", ["Security"]),
    tests("Unit/Edge/Access", ["Access", "Security"]),
    tests("Unit/Base/ShardAPI", ["ShardAPI"]),
    tests("Unit/Edge/Routing", ["Routing", "ShardAPI"]),
    tests("Unit/Edge/Reading", ["Reading", "ShardAPI"]),
    tests("Unit/Protocols/MQTTSessions", ["MQTTSessions", "ConsumerGroups", "MQTT", "ShardAPI"]),
    tests("Unit/Features/ManagedAccess", ["ManagedAccess", "Access", "Security", "ShardAPI", "FeatureKit"]),
    tests("Unit/Features/Failures", ["Failures", "EdgeKit", "ShardAPI"]),
    tests("Unit/Features/Postgres", ["Postgres", "EdgeKit", "JSON"]),
    tests("Unit/Features/Webhooks", ["Webhooks", "EdgeKit", "ShardAPI"]),
    tests("Unit/Protocols/Pusher", ["Pusher", "EdgeKit"]),
    tests("Unit/Cluster/Gossip", ["Gossip"], isOptimised: true),
    tests("Unit/Cluster/Sealing", ["Sealing", "Gossip"]),
    tests("Unit/System/TLS", ["TLS", "Sealing", "COpenSSL"]),
    tests("Unit/Cluster/Placement", ["Placement"]),
    tests("Unit/Broker/Journal", ["Journal"]),
    tests("Unit/Broker/WAL", ["WAL", "Journal"], isOptimised: true),
    tests("Unit/Cluster/Raft", ["Raft"], exclude: ["Scenarios"], isOptimised: true),
    tests("Unit/Broker/Shard", ["Shard", "ShardAPI"] + features),
    tests("Unit/Features/Presence", ["Presence", "ShardAPI", "FeatureKit", "EdgeKit"]),
    tests("Unit/Broker/Replica", ["Replica", "Journal", "Shard", "ShardAPI", "Placement"] + features),
    tests("Unit/Cluster/Wire", ["Wire", "ShardAPI", "Journal", "Raft", "Replica", "Placement"] + features),
    tests("Simulation/Scenarios", ["Simulator", "Disks", "WAL"]),
    tests("Unit/System/Linux", ["Hosting", "Linux", "Clocks"]),
    tests(
      "Unit/Cluster/Links",
      [
        "Links", "Clocks", "Wire", "ShardAPI", "Placement", "Gossip", "Sealing", "Hosting", "Linux", "TLS",
        "SecureLinks",
      ]),
    tests("Unit/Broker/Disks", ["Disks", "Hosting", "Linux", "WAL", "Journal"]),
    tests(
      "Unit/Edge/Edge",
      [
        "Edge", "EdgeKit", "HTTPServer", "API", "WebSocketAPI", "DurableStreams", "MQTTServer", "Redis", "Admin",
        "Access", "Clocks", "HTTP", "JSON", "MQTT",
        "WebSocket", "SSE", "ShardAPI", "Reading", "Presence", "Security", "MQTTSessions", "Hosting",
        "Linux", "Consumers", "ConsumerGroups", "Streams", "Inspection", "FeatureKit",
        "Failures",
      ]),
    tests(
      "Unit/Node",
      [
        "Logging", "Configuration", "Node", "EdgeKit", "Edge", "MQTTServer", "JSON", "MQTT", "Placement", "Hosting",
        "Linux", "Security", "Server", "Replica", "ShardAPI", "FeatureKit", "Links",
      ]),
    tests("Unit/System/OutgoingHTTP", ["OutgoingHTTP", "HTTP", "JSON"]),
    tests("Unit/Programs/Restore", ["Restore", "Shard", "ShardAPI", "FeatureKit"]),
    tests("Unit/Tools/Bench", ["Bench", "JSON"]),
    // With Node, the program contains every module that has a coded type.
    tests(
      "Unit/Formats",
      ["Node", "ManagedAccess", "ShardAPI", "Journal", "WAL", "Raft", "Shard", "Replica"] + features,
      exclude: ["Samples"]),
    tests("Unit/Tidy", []),
  ]

/// Returns the target if it has tests of this module, without its other tests.
///
/// A plug-in is tested inside an edge, a replica or a shard, with their harnesses. A target for each pair would
/// lengthen every build, so its tests are in the folder `Plugins/<name>` of theirs.
func narrow(_ target: Target, to module: String) -> Target? {
  if target.name == "About" + module { return target }
  let files = FileManager.default.subpaths(atPath: "\(Context.packageDirectory)/\(target.path!)") ?? []
  guard files.contains("Plugins/\(module)") else { return nil }
  target.exclude += files.filter { $0.hasSuffix("Tests.swift") && !$0.hasPrefix("Plugins/\(module)/") }
  return target
}

/// The image is built without the tests, so that a changed test does not compile it again.
let hasTests = FileManager.default.fileExists(atPath: "\(Context.packageDirectory)/Tests")
let programs = hasTests ? modules.filter { $0.kind == .program }.map(\.name) : ["tidings"]

@MainActor func targets() -> [Target] {
  let all = cTargets + moduleTargets + testTargets
  guard hasTests else {
    let wanted = closure(of: "tidings")
    return cTargets + moduleTargets.filter { wanted.contains($0.name) }
  }
  guard let chosenModule else { return all }
  let tests = testTargets.compactMap { narrow($0, to: chosenModule) }
  guard !tests.isEmpty else {
    fatalError("TIDINGS_MODULE=\(chosenModule): this module does not exist or has no tests")
  }
  var wanted = Set(tests.map(\.name))
  for dependency in tests.flatMap(\.dependencies) {
    if case .byNameItem(let name, _) = dependency { wanted.formUnion(closure(of: name)) }
  }
  return all.filter { wanted.contains($0.name) }
}

let package = Package(
  name: "tidings",
  products: chosenModule == nil ? programs.map { .executable(name: $0, targets: [$0]) } : [],
  targets: targets(),
  swiftLanguageModes: [.v6]
)
