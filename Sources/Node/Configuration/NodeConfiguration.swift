package import Broker
public import Core
package import EdgeKit
internal import HTTPServer
package import Links
public import Logging
package import Routing
public import Security
internal import ShardAPI

/// The configuration of a node: every option of `tidings serve`, parsed and checked.
public struct NodeConfiguration: Sendable {
  public enum Role: String, Sendable { case all, broker, edge }

  public enum Authentication: String, Sendable {
    /// Everyone who can reach the node has full access.
    case none
  }

  public var role = Role.all
  /// The display name. The permanent identity is stored in the data directory.
  public var name: String
  /// The host name of the machine or container.
  public let hostName: String
  public var http = [Endpoint(host: "127.0.0.1", port: 8080)]
  /// The addresses for encrypted connections. They need a certificate.
  public var https: [Endpoint] = []
  /// The addresses of the plug-ins' protocols and their other options, by the name of the option, as far as they are
  /// set.
  var pluginAddresses: [String: [Endpoint]] = [:]
  var pluginOptions: [String: any Sendable] = [:]
  public var certificateFiles: [String] = []
  public var keyFiles: [String] = []
  /// The authorities whose certificates identify clients.
  public var clientAuthorityFile: String?
  /// The address for other nodes, if it was set; nil stands for the default.
  public var cluster: Endpoint?
  public var isClusterOff = false
  public var join: [Endpoint] = []
  public var clusterName: String?
  /// The number of brokers that a new cluster waits for, if it was set.
  public var bootstrapExpect: Int?
  /// With `--bootstrap manual`, an empty data directory becomes a new cluster only after `tidings init`.
  public var needsInit = false
  public var rack = ""
  public var clusterSecretFile: String?
  /// The content of that file.
  public var clusterSecret: Bytes?
  /// With these, links use certificates instead of the secret.
  public var clusterCertificateFile: String?
  public var clusterKeyFile: String?
  public var clusterAuthorityFile: String?
  public var advertise: Endpoint?
  public var dataDirectory = "./tidings-data"
  /// The shards of a new cluster.
  package var shardMap: ShardMap {
    get { settings.plannedMap }
    set { settings.plannedMap = newValue }
  }
  /// What the options say. A cluster obeys them only when it is formed; a running node uses `NodePlan.settings`.
  package var settings = ClusterSettings()
  package var givenSettings: [Setting] = []
  /// The options that must agree between nodes, as they were written.
  package var sharedOptions: [String: String] = [:]
  public var memoryBytes = MemoryPlan.assumedBytes
  public var loopCount: Int
  public var authentication = Authentication.none
  /// Empty: everybody may do everything.
  package var access = AccessFiles()
  /// Whether authentication was configured explicitly, by any source.
  public var isAuthenticationExplicit = false
  /// The origins whose web pages can use the node.
  public var origins = OriginPolicy()
  /// nil if `--hosts` is not set.
  var hosts: HostPolicy?
  package var trustedProxies: [AddressRange] = []
  var forwardedHeader = ForwardedHeader.xForwardedFor
  /// The options of the addresses at which trusted proxies begin with the PROXY protocol.
  package var proxyProtocol: [String] = []
  /// nil: derived from `memoryBytes`.
  public var userMemoryBytes: Int?
  /// How long a client can read nothing while data waits for it.
  public var writeTimeout = TimeSpan.seconds(60)
  var httpIdleTimeout = HTTPSettings().idleTimeout
  public var heartbeat = EdgeSettings.defaultHeartbeat
  public var drainWindow = TimeSpan.seconds(30)
  var explicitMaximumConnections: Int?
  public var maximumConnections: Int { explicitMaximumConnections ?? memory.connections }
  public var diagnostics = false
  /// nil: text on a terminal, otherwise JSON.
  public var logFormat: LogFormat?
  public var logLevel = LogLevel.info
  /// Remarks that do not prevent a start. They are logged when the node starts.
  public var notices: [String] = []
  /// Change the sizes and times that no option sets. The simulator makes them small, so that every limit is reached
  /// within seconds.
  package var adjustEdge: @Sendable (inout EdgeSettings) -> Void = { _ in }
  package var adjustBroker: @Sendable (inout BrokerSettings) -> Void = { _ in }
  package var adjustPlugin: @Sendable (any Plugin) -> any Plugin = { $0 }
  /// The simulator changes these two to make the program of a later release. A new cluster gets the newest level.
  package var levels = FormatLevel.supported { didSet { settings.level = levels.upperBound } }
  package var extraPlugins: [any Plugin] = []
  package var router = RouterSettings()
  package var links = LinkSettings()

  /// The defaults. `name` is the host name, `loopCount` the number of processors.
  public init(name: String, loopCount: Int) {
    self.name = name
    hostName = name
    self.loopCount = loopCount
    settings.level = levels.upperBound
  }
}

extension NodeConfiguration {
  /// Whether the node belongs to a cluster or can join one. It then has a cluster port.
  public var isClustered: Bool {
    !isClusterOff && (role != .all || !join.isEmpty || (bootstrapExpect ?? 1) > 1 || cluster != nil)
  }

  public static let defaultCluster = Endpoint(host: "127.0.0.1", port: 7400)
  public var clusterEndpoint: Endpoint { cluster ?? NodeConfiguration.defaultCluster }
  public var expectedBrokers: Int { bootstrapExpect ?? (role == .all && join.isEmpty ? 1 : 3) }

  /// Why the node must not start with this configuration; nil if it can.
  ///
  /// A node does not accept unauthenticated access from other machines unless the configuration explicitly allows it.
  public var exposureProblem: UsageError? { exposureProblems.first }

  /// All reasons why the node must not start with this configuration.
  public var exposureProblems: [UsageError] {
    let problems = clusterProblems + certificateProblems + proxyProblems + accessProblems
    guard !isAuthenticationExplicit, access.isEmpty else { return problems }
    return problems
      + publicListeners.map { option, open in
        UsageError(
          "\(option) \(open) can be reached from other machines, but access is not configured",
          hint:
            "say with --access FILE who may do what, use --auth none to give everyone full access, or listen on loopback:"
            + " \(option) 127.0.0.1:\(open.port)")
      }
  }

  private var proxyProblems: [UsageError] {
    guard !proxyProtocol.isEmpty, trustedProxies.isEmpty else { return [] }
    return [
      UsageError(
        "--proxy-protocol applies only to trusted proxies, but there are none",
        hint: "give their addresses with --trusted-proxies")
    ]
  }

  /// Addresses on which clients from other machines can connect.
  var publicListeners: [(option: String, endpoint: Endpoint)] {
    clientAddresses.filter { !$0.endpoint.isLoopback }.map { ($0.flag, $0.endpoint) }
  }

  /// The names to which the node answers; nil: all. With access control, a page under a foreign name gets no more than
  /// every other client.
  var hostPolicy: HostPolicy? {
    guard hosts != nil || access.isEmpty else { return nil }
    let ownNames = [hostName] + http.map(\.host) + (advertise.map { [$0.host] } ?? [])
    return (hosts ?? HostPolicy()).including(ownNames, privateNames: http.contains { !$0.isLoopback })
  }

  /// Whether any listener encrypts its connections.
  package var usesTLS: Bool { clientAddresses.contains(where: \.isEncrypted) }

  private var accessProblems: [UsageError] {
    if isAuthenticationExplicit, !access.isEmpty {
      return [
        UsageError(
          "--auth none gives everyone full access, but other options restrict it",
          hint: "remove --auth none, or the others")
      ]
    }
    if access.cookie != nil, access.application == nil {
      return [
        UsageError(
          "--access-cookie needs --access-url", hint: "only your application can say whose session a cookie is")
      ]
    }
    if access.cookie != nil, origins.allowsAnyOrigin {
      return [
        UsageError(
          "--access-cookie cannot be combined with --origins '*'",
          hint: "name the origins of the pages that may use the cookie: --origins https://app.example.com")
      ]
    }
    if access.passwords != nil, access.rules == nil {
      return [
        UsageError(
          "--password-file needs --access",
          hint: "without rules, users may do nothing: write 'user NAME publish FILTER' into a file")
      ]
    }
    return []
  }

  private var certificateProblems: [UsageError] {
    if let encrypted = clientAddresses.first(where: \.isEncrypted), certificateFiles.isEmpty {
      return [
        UsageError(
          "\(encrypted.flag) needs a certificate",
          hint: "use --certificate FILE --key FILE; 'tidings certificate' makes one for development")
      ]
    }
    if clientAuthorityFile != nil, access.rules == nil {
      return [
        UsageError(
          "--client-ca needs --access",
          hint: "write rules for the names in the certificates, such as 'user NAME publish FILTER'")
      ]
    }
    if !keyFiles.isEmpty, keyFiles.count != certificateFiles.count {
      return [
        UsageError(
          "--certificate has \(certificateFiles.count) files, and --key has \(keyFiles.count)",
          hint: "give one key for each certificate")
      ]
    }
    return []
  }

  private var clusterProblems: [UsageError] {
    var problems: [UsageError] = []
    if isClusterOff, role != .all || !join.isEmpty {
      problems.append(
        UsageError(
          "--cluster off cannot be combined with --role or --join",
          hint: "remove --cluster off, or remove --role and --join"))
    }
    let linkFiles = [clusterCertificateFile, clusterAuthorityFile]
    if linkFiles.contains(nil), (linkFiles + [clusterKeyFile]).contains(where: { $0 != nil }) {
      problems.append(
        UsageError(
          "certificates for links need both --cluster-certificate and --cluster-ca",
          hint: "give both, or remove them and --cluster-key so that links use the cluster secret"))
    }
    guard isClustered else { return problems }
    if role == .edge, join.isEmpty {
      problems.append(
        UsageError(
          "--role edge needs --join to find the brokers", hint: "for example --join broker-1:7400,broker-2:7400"))
    }
    if !clusterEndpoint.isLoopback, clusterSecretFile == nil {
      problems.append(
        UsageError(
          "--cluster \(clusterEndpoint) can be reached from other machines, but there is no cluster secret",
          hint:
            "write at least 16 random bytes as one line into a file, copy it to every node, and use --cluster-secret-file FILE"
        ))
    }
    return problems
  }
}
