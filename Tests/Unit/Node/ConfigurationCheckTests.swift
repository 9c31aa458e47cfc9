import Core
import EdgeKit
import Hosting
import Testing

@testable import Configuration
@testable import Node

@Suite("tidings check-config")
struct ConfigurationCheckTests {
  static let machine = MachineFacts(folder: .usable, freeBytes: 1 << 40, openFiles: 1 << 20, processors: 2)

  func check(
    _ words: [String] = [], environment: [String: String] = [:], file: String? = nil, secret: String? = nil,
    machine: MachineFacts = machine
  ) throws -> ConfigurationCheck {
    var mistakes: [UsageError] = []
    let arguments = Arguments(reading: words, for: ServeOption.command, mistakes: &mistakes)
    let settings = try file.map { try ConfigurationFile(reading: Bytes($0), name: "node.json5") }
    var reading = ConfigurationReader.readAll(
      arguments: arguments, environment: environment, file: settings, hostName: "here", processors: 2)
    reading.configuration.clusterSecret = secret.map { Bytes($0) }
    return ConfigurationCheck(reading, earlier: mistakes, machine: machine)
  }

  @Test("The defaults have no mistakes or warnings, and every option has a value")
  func defaults() throws {
    let found = try check()
    #expect(found.isValid && found.warnings.isEmpty)
    #expect(found.rows.map(\.option) == ServeOption.table.map(\.name))
    #expect(found.rows.allSatisfy { !$0.value.isEmpty && $0.source == "default" })
    #expect(found.rows.first { $0.option == "node" }?.value == "here")
  }

  @Test("All mistakes are reported: in the command line, the file and the environment, and invalid combinations")
  func mistakes() throws {
    let found = try check(
      ["--prot", "1", "--https", "a:1", "--event-loops", "0", "--cluster", "10.0.0.1:7400", "--shards"],
      environment: ["TIDINGS_SHARD": "3", "TIDINGS_HEARTBEAT": "soon", "TIDINGS_SERVICE_HOST": "x"],
      file: "{ htpp: 'a',\n 'data': 'd',\n max_message: '1MiB', 'max-message': '2MiB',\n retention: '5x' }")
    let said = found.mistakes.map(\.description).joined(separator: "\n")
    for word in [
      "--prot", "--https", "--event-loops", "--cluster 10.0.0.1:7400", "--shards needs a value", "TIDINGS_SHARDS",
      "TIDINGS_HEARTBEAT", "did you mean 'http'",
      "line 3: 'max-message' was already set in line 3", "line 4: 'retention'",
    ] { #expect(said.contains(word), "\(word) in:\n\(said)") }
    #expect(found.mistakes.count == 11, "\(said)")
    #expect(found.warnings.contains { $0.problem.contains("TIDINGS_SERVICE_HOST") })
  }

  @Test("The first mistake is the one that 'tidings serve' reports")
  func sameOrder() throws {
    let file = "{ htpp: 'a', retention: '5x' }"
    let environment = ["TIDINGS_SHARD": "3"]
    let found = try check(["--event-loops", "0"], environment: environment, file: file)
    let arguments = try Arguments(reading: ["--event-loops", "0"], for: ServeOption.command)
    #expect(throws: found.mistakes[0]) {
      try ConfigurationReader.read(
        arguments: arguments, environment: environment,
        file: try ConfigurationFile(reading: Bytes(file), name: "node.json5"), hostName: "here", processors: 2)
    }
  }

  @Test("Each value has its source, and the sources that it overrides")
  func sources() throws {
    let found = try check(
      ["--node", "flag"], environment: ["TIDINGS_NODE": "variable", "TIDINGS_DATA": "d"],
      file: "{\nnode: 'file', shards: 4 }")
    func row(_ option: String) -> String {
      found.rows.first { $0.option == option }.map { "\($0.value) from \($0.source)" } ?? ""
    }
    #expect(row("node") == "flag from --node, not TIDINGS_NODE, not node.json5, line 2")
    #expect(row("data") == "d from TIDINGS_DATA")
    #expect(row("shards") == "4 from node.json5, line 2")
    #expect(try check(["--auth", "jwt"]).rows.first { $0.option == "auth" }?.value == "jwt (refused)")
  }

  @Test("The cluster secret is checked but never shown")
  func secret() throws {
    let words = ["--join", "a:1", "--cluster-secret-file", "s"]
    #expect(try check(words, secret: "short\n").mistakes.count == 1)
    let good = try check(words, secret: "0123456789abcdef\n")
    #expect(good.isValid)
    #expect(!"\(good.rows) \(good.warnings)".contains("0123456789abcdef"))
  }

  @Test(
    "Risky settings cause a warning",
    arguments: [
      (["--join", "a:1"], "has no secret"),
      (["--http", "0.0.0.0:80", "--auth", "none"], "gives full access to everyone"),
      (["--mqtt", "0.0.0.0:1883", "--auth", "none"], "--mqtt 0.0.0.0:1883 gives full access to everyone"),
      (["--origins", "https://a.example,*"], "--origins *"),
      (["--bootstrap-expect", "2", "--cluster-secret-file", "s"], "fewer brokers than --replicas 3"),
      (["--join", "a:1", "--cluster", "10.0.0.1:7400", "--cluster-secret-file", "s"], "without their volumes"),
      (["--replicas", "2", "--cluster", "127.0.0.1:1"], "odd"),
      (["--replicas", "5"], "--replicas has no effect: the node is standalone"),
      (
        ["--role", "edge", "--join", "a:1", "--data", "d", "--shards", "3"], "--data, --shards have no effect: an edge"
      ),
      (["--durability", "memory"], "loses acknowledged messages"),
      (["--retention", "24h"], "no size"),
      (["--retention", "1600GiB"], "the messages can use up to"),
      (["--max-connections", "2000000"], "limit of open files"),
      (["--event-loops", "9"], "--event-loops 9"),
      (["--heartbeat", "2m"], "--heartbeat 2m"),
      (["--http", "0.0.0.0:80", "--auth", "none", "--diagnostics"], "--diagnostics"),
    ])
  func warnings(words: [String], said: String) throws {
    let found = try check(words)
    #expect(found.isValid, "\(found.mistakes)")
    #expect(found.warnings.contains { $0.description.contains(said) }, "\(found.warnings)")
  }

  @Test("Problems of the machine are reported, as a mistake if the node would not start")
  func machineProblems() throws {
    func found(_ words: [String], _ change: (inout MachineFacts) -> Void) throws -> ConfigurationCheck {
      var machine = ConfigurationCheckTests.machine
      change(&machine)
      return try check(words, machine: machine)
    }
    func wrong(_ words: [String] = ["--data", "d"], _ change: (inout MachineFacts) -> Void) throws -> String {
      try found(words, change).mistakes.map(\.problem).joined(separator: "\n")
    }
    func unwise(_ words: [String] = ["--data", "d"], _ change: (inout MachineFacts) -> Void) throws -> String {
      try found(words, change).warnings.map(\.problem).joined(separator: "\n")
    }
    #expect(
      try wrong { $0.folder = .missing(canBeCreated: false) }.contains(
        "--data d does not exist, and this user cannot create it"))
    #expect(try wrong { $0.folder = .notCreatable }.contains("--data d cannot be created"))
    #expect(try wrong { $0.folder = .notADirectory }.contains("--data d is not a directory"))
    #expect(try wrong { $0.folder = .notWritable }.contains("this user cannot write to --data d"))
    #expect(try wrong { $0.folder = .notADataDirectory("it holds 'x'") }.contains("it holds 'x'"))
    #expect(try wrong { $0.folder = .missing(canBeCreated: true) }.isEmpty)
    #expect(try unwise { $0.freeBytes = 1 << 30 }.contains("has only 1.00 GiB free"))
    #expect(try unwise { $0.openFiles = 1024 }.contains("the limit of open files, 1024, allows about 731 connections"))
    #expect(
      try unwise(["--join", "a:1", "--cluster-secret-file", "s"]) { $0.secretIsReadableByOthers = true }
        .contains("other users can read --cluster-secret-file s"))
    let everywhere = ["--cluster", "0.0.0.0:7400", "--cluster-secret-file", "s"]
    #expect(
      try wrong(everywhere) { $0.isHostNameReachable = false }.contains("the host name 'here' resolves to no address"))
    #expect(
      try found(["--role", "edge", "--join", "a:1", "--cluster-secret-file", "s"]) { $0.folder = .notWritable }.isValid)
  }

  @Test(
    "Using the same address twice is a mistake",
    arguments: [
      (
        ["--http", "127.0.0.1:8080", "--mqtt", "127.0.0.1:8080"],
        "--http 127.0.0.1:8080 and --mqtt 127.0.0.1:8080 are the same address"
      ),
      (
        ["--http", "127.0.0.1:9", "--cluster", "127.0.0.1:9"],
        "--http 127.0.0.1:9 and --cluster 127.0.0.1:9 are the same"
      ),
      (
        ["--http", "127.0.0.1:7400", "--role", "broker"],
        "--http 127.0.0.1:7400 and --cluster 127.0.0.1:7400 are the same"
      ),
      (["--cluster", "127.0.0.1:1883"], "--mqtt 127.0.0.1:1883 and --cluster 127.0.0.1:1883 are the same"),
      (
        ["--http", "0.0.0.0:9", "--auth", "none", "--mqtt", "127.0.0.1:9"],
        "--http 0.0.0.0:9 and --mqtt 127.0.0.1:9 overlap"
      ),
      (["--http", "127.0.0.2:9,0.0.0.0:9", "--auth", "none"], "--http 127.0.0.2:9 and --http 0.0.0.0:9 overlap"),
      (["--http", "[::]:9", "--auth", "none", "--mqtt", "[::1]:9"], "--http [::]:9 and --mqtt [::1]:9 overlap"),
    ])
  func addressConflicts(words: [String], said: String) throws {
    let found = try check(words)
    #expect(found.mistakes.count == 1 && found.mistakes[0].problem.hasPrefix(said), "\(found.mistakes)")
    #expect(!found.mistakes[0].hint.isEmpty)
    #expect(found.reading.configuration.addressConflicts(Self.machine.resolve) == found.mistakes)
  }

  @Test(
    "Addresses that only look the same are accepted",
    arguments: [
      ["--http", "127.0.0.1:0", "--mqtt", "127.0.0.1:0", "--cluster", "127.0.0.1:0"],
      ["--http", "127.0.0.2:9", "--mqtt", "127.0.0.1:9"],
      ["--http", "[::]:9", "--auth", "none", "--mqtt", "0.0.0.0:9"],
      // If the default MQTT address is taken, the node starts without it.
      ["--http", "127.0.0.1:1883"],
      // The node opens no cluster port.
      ["--http", "127.0.0.1:7400"],
    ])
  func distinctAddresses(words: [String]) throws {
    #expect(try check(words).mistakes == [])
  }

  @Test("A reachable cluster port without a secret is one mistake, without an additional warning")
  func openCluster() throws {
    let found = try check(["--cluster", "10.0.0.1:7400"])
    #expect(found.mistakes.count == 1 && found.warnings == [], "\(found)")
  }
}
