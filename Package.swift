// swift-tools-version: 6.2
import PackageDescription

// The table of all modules, each after the modules that it uses. A module may import only the modules in its row. The build checks
// this with `--explicit-target-dependency-import-check error`, and Tests/Tidy checks the other rules.

enum Kind {
  /// Uses no socket, file, clock, thread, random source or logger.
  case pure
  /// May use sockets, files and threads.
  case shell
}

struct Module {
  let name: String
  let kind: Kind
  let imports: [String]
}

let engines: [(name: String, library: String?)] = [
  ("CLinux", nil),
  ("CChecksum", nil),
  ("CPrefetch", nil),
]

let modules: [Module] = [
  Module(name: "Core", kind: .pure, imports: ["CChecksum", "CPrefetch"]),
  Module(name: "Clocks", kind: .pure, imports: ["Core"]),
  Module(name: "JSON", kind: .pure, imports: ["Core"]),
  Module(name: "HTTP", kind: .pure, imports: ["Core"]),
  Module(name: "HTTP2", kind: .pure, imports: ["Core", "CNGHTTP2"]),
  Module(name: "SSE", kind: .pure, imports: ["Core"]),
  Module(name: "WebSocket", kind: .pure, imports: ["Core", "HTTP", "CZlib"]),
  Module(name: "MQTT", kind: .pure, imports: ["Core"]),
  Module(name: "Security", kind: .pure, imports: ["Core"]),
  Module(name: "Access", kind: .pure, imports: ["Core", "JSON", "Security", "COpenSSL"]),
  Module(name: "Feeds", kind: .pure, imports: ["Core"]),
  Module(name: "Reading", kind: .pure, imports: ["Core", "Feeds"]),
  Module(name: "Sessions", kind: .pure, imports: ["Core", "Feeds", "MQTT"]),
  Module(name: "Gossip", kind: .pure, imports: ["Core"]),
  Module(name: "Sealing", kind: .pure, imports: ["Core", "Gossip", "COpenSSL"]),
  Module(name: "TLS", kind: .shell, imports: ["Core", "Sealing", "COpenSSL"]),
  Module(name: "Placement", kind: .pure, imports: ["Core"]),
  Module(name: "Journal", kind: .pure, imports: ["Core"]),
  Module(name: "GroupLogs", kind: .pure, imports: ["Core", "Journal"]),
  Module(name: "Raft", kind: .pure, imports: ["Core"]),
  Module(name: "Shard", kind: .pure, imports: ["Core", "Feeds"]),
  Module(name: "Presence", kind: .pure, imports: ["Core", "Feeds"]),
  Module(
    name: "Edge", kind: .pure,
    imports: [
      "Core", "Clocks", "JSON", "HTTP", "HTTP2", "SSE", "WebSocket", "MQTT", "Security", "Access", "Feeds", "Reading", "Presence", "Sessions",
    ]),
  Module(name: "Replica", kind: .pure, imports: ["Core", "Clocks", "Journal", "Shard", "Feeds", "Raft", "Presence", "Placement"]),
  Module(name: "Wire", kind: .pure, imports: ["Core", "Feeds", "Journal", "Raft", "Replica", "Gossip", "Placement"]),
  Module(
    name: "Simulation", kind: .pure,
    imports: [
      "Core", "Clocks", "JSON", "HTTP", "SSE", "WebSocket", "MQTT", "Access", "Journal", "GroupLogs", "Shard", "Feeds", "Reading", "Sessions", "Raft",
      "Edge",
      "Replica",
      "Wire", "Placement",
    ]),
  Module(name: "Reactor", kind: .shell, imports: ["Core", "Clocks", "CLinux"]),
  Module(name: "Client", kind: .shell, imports: ["Core", "JSON", "HTTP", "SSE", "TLS", "CLinux"]),
  Module(name: "Links", kind: .shell, imports: ["Core", "Clocks", "Gossip", "Sealing", "Wire", "Reactor"]),
  Module(name: "Disks", kind: .shell, imports: ["Core", "Journal", "GroupLogs", "CLinux"]),
  Module(name: "Broker", kind: .shell, imports: ["Core", "Feeds", "Journal", "Raft", "Shard", "Replica", "Placement", "Reactor", "Disks"]),
  Module(
    name: "Node", kind: .shell,
    imports: [
      "Core", "Clocks", "JSON", "HTTP", "MQTT", "Security", "Access", "Feeds", "Journal", "GroupLogs", "Raft", "Replica", "Gossip", "Placement",
      "Sealing",
      "Wire", "TLS", "Reactor",
      "Disks", "Links", "Broker", "Edge", "Client",
    ]),
  Module(name: "Bench", kind: .shell, imports: ["Core", "JSON", "HTTP", "WebSocket", "CLinux"]),
]

let strict: [SwiftSetting] = [
  .enableUpcomingFeature("ExistentialAny"),
  .enableUpcomingFeature("InternalImportsByDefault"),
  .enableUpcomingFeature("MemberImportVisibility"),
  .enableExperimentalFeature("Lifetimes"),
]

/// Release builds omit the run-time exclusivity checks, which cost time on every access. Debug builds and tests keep them.
let release: [SwiftSetting] = [
  .unsafeFlags(["-enforce-exclusivity=unchecked", "-cross-module-optimization"], .when(configuration: .release))
]

func dependencies(_ names: [String]) -> [Target.Dependency] {
  names.map { .byName(name: $0) }
}

let engineTargets: [Target] =
  engines.map { .target(name: $0.name, path: "Sources/\($0.name)", cSettings: [.define("_GNU_SOURCE")]) } + [
    .systemLibrary(name: "CZlib", path: "Sources/CZlib", pkgConfig: "zlib", providers: [.apt(["zlib1g-dev"])]),
    .systemLibrary(name: "CNGHTTP2", path: "Sources/CNGHTTP2", pkgConfig: "libnghttp2", providers: [.apt(["libnghttp2-dev"])]),
    .systemLibrary(name: "COpenSSL", path: "Sources/COpenSSL", pkgConfig: "openssl", providers: [.apt(["libssl-dev"])]),
  ]

/// With `TIDINGS_MODULE=Journal`, the package contains only that module, its dependencies and its tests. Building and testing then
/// takes seconds. Without the variable, the package contains everything.
let chosenModule = Context.environment["TIDINGS_MODULE"]

/// Returns the module and all its direct and indirect dependencies.
func closure(of name: String) -> Set<String> {
  guard let module = modules.first(where: { $0.name == name }) else { return [name] }
  return module.imports.reduce(into: [name]) { $0.formUnion(closure(of: $1)) }
}

let moduleTargets: [Target] = modules.map { module in
  .target(
    name: module.name,
    dependencies: dependencies(module.imports),
    path: "Sources/\(module.name)",
    exclude: ["README.md"],
    resources: module.name == "Edge" ? [.embedInCode("Web")] : [],
    swiftSettings: strict + release)
}

/// The modules that all tests can import.
let testSupport = ["Core", "TestSupport"]

func tests(_ name: String, _ imports: [String], exclude: [String] = []) -> Target {
  .testTarget(
    name: "\(name)Tests",
    dependencies: dependencies(imports + testSupport.filter { !imports.contains($0) }),
    path: "Tests/\(name)",
    exclude: exclude,
    swiftSettings: strict)
}

let testTargets: [Target] =
  [
    .target(name: "TestSupport", dependencies: ["Core"], path: "Tests/TestSupport", swiftSettings: strict),
    tests("Core", ["Core"]),
    tests("Clocks", ["Clocks"]),
    tests("JSON", ["JSON"]),
    tests("HTTP", ["HTTP"]),
    tests("HTTP2", ["HTTP2", "Clocks", "CNGHTTP2"]),
    tests("SSE", ["SSE"]),
    tests("WebSocket", ["WebSocket", "HTTP"]),
    tests("MQTT", ["MQTT"]),
    tests("Security", ["Security"]),
    tests("Access", ["Access", "Security"]),
    tests("Feeds", ["Feeds"]),
    tests("Reading", ["Reading", "Feeds"]),
    tests("Sessions", ["Sessions", "MQTT", "Feeds"]),
    tests("Gossip", ["Gossip"]),
    tests("Sealing", ["Sealing", "Gossip"]),
    tests("TLS", ["TLS", "Sealing", "COpenSSL"]),
    tests("Placement", ["Placement"]),
    tests("Journal", ["Journal"]),
    tests("GroupLogs", ["GroupLogs", "Journal"]),
    tests("Raft", ["Raft"], exclude: ["Scenarios"]),
    tests("Shard", ["Shard", "Feeds"]),
    tests("Presence", ["Presence", "Feeds"]),
    tests("Replica", ["Replica", "Journal", "Shard", "Feeds", "Placement"]),
    tests("Wire", ["Wire", "Feeds", "Journal", "Raft", "Replica", "Placement"]),
    tests("Simulation", ["Simulation"]),
    tests("Reactor", ["Reactor", "Clocks"]),
    tests("Links", ["Links", "Clocks", "Wire", "Feeds", "Placement", "Gossip", "Sealing", "Reactor"]),
    tests("Disks", ["Disks", "GroupLogs", "Journal"]),
    tests(
      "Edge",
      ["Edge", "Access", "Clocks", "HTTP", "JSON", "MQTT", "WebSocket", "SSE", "Feeds", "Reading", "Presence", "Security", "Sessions", "Reactor"]),
    tests("Node", ["Node", "Edge", "JSON", "MQTT", "Placement", "Reactor", "Security"]),
    tests("Client", ["Client", "HTTP", "JSON"]),
    tests("Bench", ["Bench", "JSON"]),
    tests("Tidy", []),
  ]

let program = Target.executableTarget(
  name: "tidings",
  dependencies: dependencies([
    "CLinux", "Core", "JSON", "HTTP", "Feeds", "Journal", "Replica", "Disks", "Reactor", "TLS", "Access", "Security", "Node", "Client", "Bench",
    "Simulation",
  ]),
  path: "Sources/tidings",
  swiftSettings: strict + release)

@MainActor func targets() -> [Target] {
  let all = engineTargets + moduleTargets + testTargets
  guard let chosenModule else { return all + [program] }
  guard let tests = testTargets.first(where: { $0.name == chosenModule + "Tests" }) else {
    fatalError("TIDINGS_MODULE=\(chosenModule): this module does not exist or has no tests")
  }
  var wanted: Set<String> = [tests.name]
  for dependency in tests.dependencies {
    if case .byNameItem(let name, _) = dependency { wanted.formUnion(closure(of: name)) }
  }
  return all.filter { wanted.contains($0.name) }
}

let package = Package(
  name: "tidings",
  products: chosenModule == nil ? [.executable(name: "tidings", targets: ["tidings"])] : [],
  targets: targets(),
  swiftLanguageModes: [.v6]
)
