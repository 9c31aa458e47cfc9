import Core
import EdgeKit
import MQTT
import MQTTServer
import Security
import Testing

@testable import Configuration
@testable import Node

@Suite("Node configuration")
struct ConfigurationTests {
  func read(_ words: [String] = [], environment: [String: String] = [:], file: String? = nil) throws(UsageError)
    -> NodeConfiguration
  {
    let arguments = try Arguments(reading: words, for: ServeOption.command)
    var settings: ConfigurationFile?
    if let file { settings = try ConfigurationFile(reading: Bytes(file), name: "node.json5") }
    return try ConfigurationReader.read(
      arguments: arguments, environment: environment, file: settings, hostName: "here", processors: 2)
  }

  func problem(_ words: [String] = [], environment: [String: String] = [:], file: String? = nil) -> UsageError {
    do throws(UsageError) {
      _ = try read(words, environment: environment, file: file)
      return UsageError("none")
    } catch {
      return error
    }
  }

  @Test("Without any options, the defaults apply")
  func defaults() throws {
    let configuration = try read()
    #expect("\(configuration)" == "\(NodeConfiguration(name: "here", loopCount: 2))")
    #expect(configuration.http == [Endpoint(host: "127.0.0.1", port: 8080)])
    #expect(configuration.exposureProblem == nil)
  }

  @Test("A flag overrides the environment, and the environment overrides the file")
  func precedence() throws {
    let file = "{ shards: 2, data: 'from-file', node: 'from-file', http: ['127.0.0.1:1', '[::1]:2'] }"
    let environment = ["TIDINGS_DATA": "from-environment", "TIDINGS_NODE": "from-environment"]
    let configuration = try read(["--node", "from-flag"], environment: environment, file: file)
    #expect(configuration.name == "from-flag")
    #expect(configuration.dataDirectory == "from-environment")
    #expect(configuration.shardMap.count == 2)
    #expect(configuration.http == [Endpoint(host: "127.0.0.1", port: 1), Endpoint(host: "::1", port: 2)])
  }

  @Test("Every option has the same effect as a flag, as a variable and in the file")
  func everyOption() throws {
    let samples = [
      "role": "all", "node": "n", "http": "127.0.0.1:1", "mqtt": "127.0.0.1:2", "mqtt-max-keepalive": "1h",
      "mqtt-max-session-expiry": "2d", "mqtt-max-inflight": "9", "http-idle-timeout": "11m",
      "redis": "127.0.0.1:21", "redis-tls": "127.0.0.1:22", "redis-prefix": "@chat/", "cluster": "127.0.0.1:3",
      "advertise": "10.0.0.1:4", "join": "a:1,b:2", "bootstrap-expect": "5", "replicas": "2",
      "cluster-secret-file": "s", "data": "d", "shards": "3", "retention": "1h,2MiB",
      "topic-retention": "a/#=1h", "event-loops": "5", "durability": "memory", "auth": "none",
      "origins": "*", "hosts": "a.example", "trusted-proxies": "10.0.0.0/8", "memory": "2GiB",
      "user-memory": "1GiB", "client-events": "stored", "proxy-header": "forwarded", "proxy-protocol": "mqtt,https",
      "write-timeout": "2m", "heartbeat": "5s", "drain-window": "0s", "replace-after": "90s", "rack": "b2",
      "max-connections": "7", "unstored": "a/#,b", "max-message": "2MiB", "redis-max-message": "3MiB",
      "https": "127.0.0.1:5", "mqtts": "127.0.0.1:6", "certificate": "c", "key": "k", "client-ca": "a", "access": "r",
      "access-url": "http://app", "postgres-file": "u", "postgres-topics": "a/#,b", "applications": "ap",
      "password-file": "p", "cluster-certificate": "cc", "cluster-key": "ck", "cluster-ca": "ca",
      "jwt-secret-file": "t", "jwt-keys": "j", "jwt-issuer": "i", "jwt-audience": "u",
      "diagnostics": "on", "log-format": "json", "log-level": "debug", "cluster-name": "staging",
      "bootstrap": "manual", "presence-events": "rooms/+", "access-cookie": "sessionid", "edge-timeout": "20s",
    ]
    let defaults = "\(NodeConfiguration(name: "here", loopCount: 2))"
    for option in ServeOption.table {
      let sample = try #require(samples[option.name], "a sample for --\(option.name)")
      let byFlag = "\(try read(["--\(option.name)=\(sample)"]))"
      #expect("\(try read(environment: [option.variable: sample]))" == byFlag)
      #expect("\(try read(file: "{ '\(option.name)': '\(sample)' }"))" == byFlag)
      if !["role", "shards"].contains(option.name) {
        #expect(byFlag != defaults, "--\(option.name) changes something")
      }
    }
    #expect(samples.count == ServeOption.table.count)
  }

  @Test("Values are parsed with their units")
  func units() throws {
    let configuration = try read([
      "--retention", "7d", "--user-memory", "1MiB", "--heartbeat", "1m30s", "--max-message=65536", "--mqtt", "off",
    ])
    #expect(configuration.settings.retention == .init(age: .seconds(7 * 86400), bytes: nil))
    #expect(configuration.userMemoryBytes == 1 << 20)
    #expect(configuration.heartbeat == .seconds(90))
    #expect(configuration.settings.maximumMessage == 65536)
    #expect(configuration.clientAddresses.map(\.flag) == ["--http"])
    #expect(try read(["--retention", "10GiB"]).settings.retention == .init(age: nil, bytes: 10 << 30))
    let origins = try read(["--origins", "https://A.example, http://b.example:81"]).origins
    #expect(origins.decide(origin: "https://a.example", host: "here") == .allowed("https://a.example"))
    #expect(origins.decide(origin: "http://b.example", host: "here") == .refused)
    #expect(try read(file: "{user_memory: 2097152, diagnostics: true, mqtt: false}").userMemoryBytes == 2 << 20)
  }

  @Test("The error for an unknown key in the file has the line and the most similar option")
  func unknownKey() {
    let error = problem(file: "{\n  // how it is kept\n  durabilty: 'memory',\n}")
    #expect(error.problem == "node.json5, line 3: 'durabilty' is not an option")
    #expect(error.hint == "did you mean 'durability'?")
  }

  @Test(
    "The error for an invalid value in the file has the line",
    arguments: [
      ("{\n\n shards: 0 }", "node.json5, line 3: 'shards' cannot be '0'"),
      ("{ shards: 1.5 }", "node.json5, line 1: 'shards' cannot be '1.5'"),
      ("{ heartbeat: 15 }", "node.json5, line 1: 'heartbeat' has no unit"),
      ("{ http: {} }", "node.json5, line 1: 'http' has a value of the wrong type"),
      ("{ http: true }", "node.json5, line 1: 'http' has a value of the wrong type"),
      ("{ config: 'x' }", "node.json5, line 1: 'config' is not allowed in the file"),
      ("{ user_memory: 65536,\n 'user-memory': 65536 }", "node.json5, line 2: 'user-memory' was already set in line 1"),
      (
        "{ https: 'x' }",
        "node.json5, line 1: 'https': 'x' has no port; write HOST:PORT, such as 127.0.0.1:8080, or [::1]:8080 for IPv6"
      ),
    ])
  func badFileValue(file: String, expected: String) {
    #expect(problem(file: file).problem == expected)
  }

  @Test("A file that is not valid JSON5 is rejected with line and column")
  func brokenFile() {
    #expect(
      problem(file: "{\n  http: \"127.0.0.1:1\"\n  data: 'x' }").problem.hasPrefix(
        "node.json5, line 3, column 3: expected ','"))
    #expect(problem(file: "[1]").problem == "node.json5, line 1: expected an object, found an array")
  }

  @Test(
    "The error for an invalid flag names the option",
    arguments: [
      (["--http", "8080"], "--http: '8080' has no host"),
      (["--http", "127.0.0.1"], "--http: '127.0.0.1' has no port"),
      (["--http", ","], "--http cannot be ','"),
      (["--http", "127.0.0.1:1,127.0.0.1:1"], "--http contains 127.0.0.1:1 twice"),
      (["--retention", "soon"], "--retention: “soon” is not a duration"),
      (["--retention", "1s,2s"], "--retention has two ages, '1s,2s'"),
      (["--retention", "24"], "--retention: “24” has no unit"),
      (["--retention", "1GB,2GB"], "--retention has two sizes, '1GB,2GB'"),
      (["--retention", "1KiB"], "--retention cannot be '1KiB'"),
      (["--unstored", "a,$tidings/#"], "--unstored: '$tidings/#' is reserved for the system"),
      (["--topic-retention", "a/#=1h:2h"], "--topic-retention has two ages"),
      (["--topic-retention", "a/#=1h,a/b=2h"], "--topic-retention: 'a/b' would never apply"),
      (["--topic-retention", "runs/#"], "--topic-retention: 'runs/#' must have the form FILTER=VALUE"),
      (["--topic-retention", "runs/#/x=1h"], "--topic-retention: 'runs/#/x' is not a topic filter"),
      (["--retention", "forever"], "--retention needs an age or a size"),
      (["--join", "a"], "--join: 'a' has no port"),
      (["--bootstrap-expect", "0"], "--bootstrap-expect cannot be '0'"),
      (["--replicas", "10"], "--replicas cannot be '10'"),
      (["--cluster-secret-file", ""], "--cluster-secret-file is empty"),
      (["--role", "egde"], "--role cannot be 'egde'"),
      (["--auth", "jwt"], "--auth cannot be 'jwt'"),
      (["--durability", "fsnyc"], "--durability cannot be 'fsnyc'"),
      (["--origins", "example.org"], "--origins: “example.org” is not an origin"),
      (["--origins", "https://example.org/"], "--origins: “https://example.org/” is not an origin"),
      (["--node", ""], "--node cannot be ''"),
      (["--node", "a\u{1b}[2J"], "--node cannot be 'a\\u{1b}[2J'"),
      (["--https", "a"], "--https: 'a' has no port"),
      (["--client-ca", ""], "--client-ca is empty"),
      (["--shard", "4"], "unknown option --shard"),
      (["extra"], "unexpected argument 'extra'"),
    ])
  func badFlag(words: [String], expected: String) {
    #expect(problem(words).problem.hasPrefix(expected))
  }

  @Test("A misspelt variable is an error, an unrelated one is only reported, and an empty one counts as not set")
  func variables() throws {
    #expect(problem(environment: ["TIDINGS_DURABILTY": "memory"]).hint == "did you mean TIDINGS_DURABILITY?")
    #expect(problem(environment: ["TIDINGS_SHARDS": "many"]).problem == "TIDINGS_SHARDS cannot be 'many'")
    let configuration = try read(environment: [
      "TIDINGS_SERVICE_HOST": "10.0.0.1", "TIDINGS_DATA": "", "TIDINGS_URL": "http://x", "HOME": "/",
    ])
    #expect(configuration.dataDirectory == "./tidings-data")
    #expect(
      configuration.notices == ["the variable TIDINGS_SERVICE_HOST is not an option of 'tidings serve' and is ignored"])
  }

  @Test("A flag or a variable selects the configuration file, and the flag takes precedence")
  func fileName() throws {
    let arguments = try Arguments(reading: ["--config", "a"], for: ServeOption.command)
    let none = try Arguments(reading: [], for: ServeOption.command)
    #expect(ConfigurationReader.fileName(arguments: arguments, environment: ["TIDINGS_CONFIG": "b"]) == "a")
    #expect(ConfigurationReader.fileName(arguments: none, environment: ["TIDINGS_CONFIG": "b"]) == "b")
    #expect(ConfigurationReader.fileName(arguments: none, environment: ["TIDINGS_CONFIG": ""]) == nil)
  }

  @Test("MQTT has its own port unless it is off, and its limits can be configured")
  func mqtt() throws {
    let standard = try #require(try read().clientAddresses.last)
    #expect(
      standard.speaks == .mqtt && standard.endpoint == Endpoint(host: "127.0.0.1", port: 1883) && standard.isOptional)
    let configuration = try read([
      "--mqtt", "127.0.0.1:9151", "--mqtt-max-keepalive", "90s",
      "--mqtt-max-inflight", "20",
    ])
    #expect(
      configuration.clientAddresses.filter { !$0.isOptional }.map { "\($0.flag) \($0.endpoint.port)" } == [
        "--http 8080", "--mqtt 9151",
      ])
    let limits = configuration.makePlugins().compactMap { $0 as? MQTTPlugin }[0].settings.channel
    #expect(limits.maximumKeepAlive == 90 && limits.maximumInFlight == 20)
    #expect(limits.sessionExpiryMaximum == 7 * 86400)
    for words in [["--mqtt-max-inflight", "0"], ["--mqtt-max-keepalive", "20h"]] {
      #expect(throws: UsageError.self) { try read(words) }
    }
    #expect(
      try read(["--mqtt", "0.0.0.0:1883"]).exposureProblem?.problem.hasPrefix("--mqtt 0.0.0.0:1883 can be reached")
        == true)
  }

  @Test(
    "An option that requires a cluster makes the node part of one",
    arguments: [
      ([], false, 1), (["--role", "broker"], true, 3), (["--role", "edge", "--join", "a:1"], true, 3),
      (["--join", "a:1"], true, 3),
      (["--bootstrap-expect", "1"], false, 1), (["--bootstrap-expect", "5"], true, 5),
      (["--cluster", "127.0.0.1:7400"], true, 1),
      (["--cluster", "off"], false, 1), (["--cluster", "off", "--bootstrap-expect", "3"], false, 3),
      (["--replicas", "2"], false, 1),
    ])
  func clustered(words: [String], isClustered: Bool, expected: Int) throws {
    let configuration = try read(words)
    #expect(configuration.isClustered == isClustered)
    #expect(configuration.expectedBrokers == expected)
  }

  @Test(
    "A node does not start if it cannot find other nodes, or if anyone could join its cluster",
    arguments: [
      (["--role", "edge"], "--role edge needs --join to find the brokers"),
      (
        ["--role", "edge", "--cluster", "off", "--join", "a:1"],
        "--cluster off cannot be combined with --role or --join"
      ),
      (["--cluster", "off", "--join", "a:1"], "--cluster off cannot be combined with --role or --join"),
      (
        ["--cluster", "0.0.0.0:7400"],
        "--cluster 0.0.0.0:7400 can be reached from other machines, but there is no cluster secret"
      ),
    ])
  func invalidClusterOptions(words: [String], expected: String) throws {
    #expect(try read(words).exposureProblem?.problem == expected)
  }

  @Test("A cluster port beyond loopback needs a secret, independent of the access for clients")
  func secretBeyondLoopback() throws {
    let words = ["--cluster", "10.0.0.1:7400", "--cluster-secret-file", "s"]
    #expect(try read(words).exposureProblem == nil)
    #expect(try read(words + ["--http", "10.0.0.1:8080"]).exposureProblem?.hint.contains("--auth none") == true)
    #expect(try read(["--cluster", "127.0.0.2:7400"]).exposureProblem == nil)
  }

  @Test(
    "Beyond loopback, a node starts only if access is configured",
    arguments: [
      ("127.0.0.1:8080", true), ("127.9.9.9:1", true), ("localhost:8080", true), ("[::1]:8080", true),
      ("[::ffff:127.0.0.1]:8080", true),
      ("0.0.0.0:8080", false), ("[::]:8080", false), ("192.168.0.1:80", false), ("example.org:80", false),
      ("127.0.0.1,0.0.0.0:80", false),
      ("127.evil.example:80", false), ("127.0.0.1:80,[::]:80", false),
    ])
  func exposure(address: String, isAllowed: Bool) throws {
    guard address != "127.0.0.1,0.0.0.0:80" else {
      return #expect(problem(["--http", address]).problem.contains("has no port"))
    }
    let problem = try read(["--http", address]).exposureProblem
    #expect((problem == nil) == isAllowed)
    if let problem { #expect(problem.hint.contains("--auth none")) }
    #expect(try read(["--http", address, "--auth", "none"]).exposureProblem == nil)
    #expect(try read(["--http", address], environment: ["TIDINGS_AUTH": "none"]).exposureProblem == nil)
  }
}
