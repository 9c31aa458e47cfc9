internal import Core
public import EdgeKit

/// The options of `tidings serve`: those of the node itself, and those that its plug-ins declare.
public enum ServeOption {
  static let variablePrefix = "TIDINGS_"

  /// The allowed range of each value. Limits for memory and time are generous; limits of a format are exact.
  package enum Bounds {
    static let shards = 1...Cursor.maximumPositions
    package static let loopCount = 1...256
    static let brokers = 1...255
    static let connections = 1...10_000_000
    static let memoryBytes = 1 << 20...1 << 50
    static let userMemoryBytes = 1 << 20...1 << 40
    static let writeTimeout = TimeSpan.seconds(1)...TimeSpan.seconds(24 * 3600)
    static let httpIdleTimeout = TimeSpan.seconds(1)...TimeSpan.seconds(24 * 3600)
    static let heartbeat = TimeSpan.seconds(1)...TimeSpan.seconds(600)
    static let replaceAfter = TimeSpan.seconds(1)...TimeSpan.seconds(7 * 24 * 3600)
    /// In bytes. Gossip carries at most this much.
    static let rack = 64
    static let clusterName = 64
    static let drainWindow = TimeSpan.zero...TimeSpan.seconds(3600)
  }

  /// What `--help` shows.
  fileprivate static let common = Set(listenerProtocols.map(\.option)).union([
    "role", "node", "http", "https", "certificate", "key", "cluster", "join", "cluster-secret-file", "data",
    "retention", "max-message", "access", "password-file", "jwt-secret-file", "auth", "origins",
  ])

  /// All options, in the order of the help text.
  public static let table: [Option] = groups.flatMap(\.options)

  private static let groups: [(heading: String, options: [Option])] =
    [("Node", node), ("Addresses and TLS", addresses), ("Cluster", cluster), ("Storage", storage)]
    + [
      ("Initial settings of the cluster ('tidings settings' changes them)", settings), ("Access", access),
      ("Clients", clients),
    ]
    + pluginGroups + [("Logging and diagnostics", logging)]

  private static var pluginGroups: [(heading: String, options: [Option])] {
    pluginTypes.map {
      ($0.listeners.first?.title ?? $0.optionsTitle, $0.listeners.flatMap(\.addressOptions) + $0.options)
    }
  }

  private static let node: [Option] = [
    Option(
      "role", "ROLE", .choice(["all", "broker", "edge"]), default: "all",
      "'broker' stores messages, 'edge' only serves clients, 'all' does both"),
    Option("node", "NAME", .text, default: "the host's name", "display name of the node"),
    Option("event-loops", "COUNT", .number(Bounds.loopCount), default: "available processors", "number of event loops"),
    Option(
      "memory", "SIZE", .size(Bounds.memoryBytes), default: "available memory",
      "memory that the node may use; it refuses new topics, sessions and clients before that is full"),
  ]

  private static let addresses: [Option] = [
    Option("http", "ADDRESS,…", .endpoints, default: "127.0.0.1:8080", "addresses for HTTP, SSE and WebSocket"),
    Option(
      "https", "ADDRESS,…", .endpoints, default: "off",
      "addresses for HTTP, SSE and WebSocket with TLS; needs --certificate"),
    Option(
      "certificate", "FILE,…", .list, default: "none",
      "PEM files with TLS certificate chains; a client gets the first one that is valid for the host name it asks for (SNI)"
    ),
    Option(
      "key", "FILE,…", .list, default: "in the files of --certificate",
      "PEM files with the private keys, in the order of the certificates"),
    Option(
      "client-ca", "FILE", .text, default: "none",
      "PEM file with the CAs that sign client certificates (mutual TLS); the user is the certificate's common name"),
  ]

  private static let cluster: [Option] = [
    Option(
      "cluster", "ADDRESS", .endpoint, default: "127.0.0.1:7400",
      "address for other nodes, or 'off'; opened only with this option, --role, --join or --bootstrap-expect"),
    Option(
      "advertise", "ADDRESS", .endpoint, default: "the bound address",
      "address at which other nodes reach this one; if the node listens on all addresses, the default is what its host name resolves to"
    ),
    Option(
      "join", "ADDRESS,…", .endpoints, default: "none",
      "other nodes of the cluster; names are resolved again at every attempt"),
    Option(
      "cluster-name", "NAME", .text, default: "none",
      "name of the cluster, fixed when it is formed; nodes and data directories with another name are refused"),
    Option(
      "bootstrap", "MODE", .choice(["auto", "manual"]), default: "auto",
      "whether empty brokers create a cluster by themselves (auto), or only after 'tidings init' (manual); use manual in production"
    ),
    Option(
      "bootstrap-expect", "COUNT", .number(Bounds.brokers), default: "1 for a node that joins nobody, else 3",
      "number of brokers that a new cluster waits for; the same on all brokers"),
    Option(
      "rack", "NAME", .text, default: "none", "location of the node; replicas of a shard are placed on different racks"),
    Option(
      "cluster-secret-file", "FILE", .text, default: "none on loopback",
      "file with the secret of the cluster: a line of at least 16 bytes, and a second line while you change it"),
    Option(
      "cluster-certificate", "FILE", .text, default: "none",
      "PEM file with this node's certificate for links to other nodes, which otherwise use the secret; on all nodes or on none"
    ),
    Option(
      "cluster-key", "FILE", .text, default: "in the file of --cluster-certificate",
      "PEM file with the private key of that certificate"),
    Option(
      "cluster-ca", "FILE", .text, default: "none",
      "PEM file with the authorities whose certificates identify the nodes of this cluster"),
  ]

  private static let storage: [Option] = [
    Option("data", "FOLDER", .text, default: "./tidings-data", "data directory"),
    Option(
      "shards", "COUNT", .number(Bounds.shards), default: "1",
      "number of shards with which a new cluster begins; 'tidings shards split' adds more while it runs"),
  ]

  private static let settings: [Option] = [
    Option(
      "retention", "AGE,SIZE", .list, default: "24h,16GiB",
      "maximum age and size of the stored messages; you can leave out either"),
    Option(
      "topic-retention", "FILTER=LIMITS,…", .list, default: "none",
      "retention per topic filter, such as runs/#=1h,chat/#=forever:10GiB:100MiB/user; the first matching filter applies"
    ),
    Option(
      "unstored", "FILTER,…", .list, default: "none",
      "do not store the messages on these topics; only current subscribers receive them"),
    Option(
      "presence-events", "FILTER,…", .list, default: "none",
      "store an event on $tidings/presence/TOPIC when a member joins or leaves one of these topics"),
    Option("max-message", "SIZE", .size(ClusterSettings.messageRange), default: "1MiB", "maximum size of a message"),
    Option("replicas", "COUNT", .number(ClusterSettings.replicaRange), default: "3", "replicas per shard"),
    Option(
      "replace-after", "TIME", .duration(Bounds.replaceAfter), default: "10m",
      "how long a broker can be down before others create new replicas of its shards"),
    Option(
      "durability", "KIND", .choice(["fsync", "memory"]), default: "fsync",
      "'fsync': messages are on disk before they are acknowledged; 'memory': faster, but a crash loses the newest"),
    Option(
      "edge-timeout", "TIME", .duration(ClusterSettings.edgeTimeoutRange), default: "5s",
      "how long a node can be silent before the wills of its MQTT clients are published and its members leave"),
  ]

  private static let access: [Option] = [
    Option(
      "access", "FILE", .text, default: "none",
      "file with the access rules (ACL), in addition to the permissions in tokens"),
    Option(
      "access-url", "URL", .text, default: "none",
      "URL at which your application authenticates and authorizes the clients that the node's own passwords and keys do not cover"
    ),
    Option(
      "access-cookie", "NAME", .text, default: "none",
      "your application's session cookie, with which its pages sign in; the node sends the cookie to --access-url",
      mustAgree: true),
    Option(
      "password-file", "FILE", .text, default: "none", "file with user names and passwords; 'tidings passwd' writes it"),
    Option("applications", "FILE", .text, default: "none", "file with the keys of Pusher and Mercure applications"),
    Option("jwt-secret-file", "FILE", .text, default: "none", "file with the secret that signs tokens (HS256)"),
    Option(
      "jwt-keys", "FILE|URL,…", .list, default: "none",
      "the public keys that tokens are signed with: PEM, or a JSON Web Key Set; a URL is downloaded again every minute"),
    Option("jwt-issuer", "TEXT", .text, default: "any", "the only accepted issuer of tokens"),
    Option("jwt-audience", "TEXT", .text, default: "any", "the audience that tokens must name"),
    Option(
      "auth", "KIND", .choice(["none"]), default: "none on loopback",
      "'none' gives everyone full access; required if the node listens on other addresses than loopback"),
    Option(
      "origins", "ORIGIN,…", .list, default: "same origin and loopback",
      "allowed origins (CORS): their web pages can read and publish; '*' for all", mustAgree: true),
    Option(
      "hosts", "NAME,…", .list, default: "local names; with access control all",
      "allowed Host headers without TLS, besides IP addresses and local names; '*' for all"),
    Option(
      "trusted-proxies", "NETWORK,…", .list, default: "none",
      "addresses of proxies that are trusted to report the client's IP address, in a header or with the PROXY protocol"),
    Option(
      "proxy-header", "NAME", .choice(["x-forwarded-for", "forwarded"]), default: "x-forwarded-for",
      "the HTTP header to which trusted proxies add the client's address: 'x-forwarded-for' or 'forwarded'"),
    Option(
      "proxy-protocol", "OPTION,…", .list, default: "none",
      "listeners, such as mqtt,mqtts, on which trusted proxies must use the PROXY protocol (version 1 or 2)"),
  ]

  private static let clients: [Option] = [
    Option(
      "user-memory", "SIZE", .size(Bounds.userMemoryBytes), default: "a 16th of --memory, at most 128MiB",
      "memory for one user's filters, and again for its data in transit"),
    Option(
      "write-timeout", "TIME", .duration(Bounds.writeTimeout), default: "60s",
      "disconnect a slow client that has not read any of its pending data for this long"),
    Option(
      "http-idle-timeout", "TIME", .duration(Bounds.httpIdleTimeout), default: "75s",
      "close an HTTP connection without a request after this time; must be longer than the load balancer keeps it"),
    Option(
      "heartbeat", "TIME", .duration(Bounds.heartbeat), default: EdgeSettings.defaultHeartbeat.text,
      "interval of heartbeats on idle streams"),
    Option(
      "drain-window", "TIME", .duration(Bounds.drainWindow), default: "30s",
      "when the node stops, it asks its clients to reconnect elsewhere, spread over this time"),
    Option(
      "max-connections", "COUNT", .number(Bounds.connections), default: "32 for each MiB of --memory, at most 1000000",
      "maximum number of connections; the system's limit of open files also applies"),
  ]

  private static let logging: [Option] = [
    Option("diagnostics", "", .flag, default: "off", "add /v1/echo, for conformance tests"),
    Option(
      "log-format", "FORMAT", .choice(["text", "json"]), default: "text on a terminal, else json",
      "format of log lines: 'text' or 'json'"),
    Option(
      "log-level", "LEVEL", .choice(["error", "warning", "info", "debug"]), default: "info",
      "lowest level to log: 'error', 'warning', 'info' or 'debug'"),
  ]

  /// `tidings serve`: how its arguments are parsed, and what `--help` prints.
  public static let command = CommandDescription(
    name: "tidings serve", synopsis: "[OPTION…]",
    summary: "Run a node: clients publish and subscribe over HTTP, SSE, WebSocket, MQTT and long-polling.",
    options: [
      OptionDescription(configOptionName, "FILE", "JSON5 file that sets the options below"),
      OptionDescription(switch: "help-all", "print all options and exit"),
      OptionDescription(
        switch: "yes",
        "do not ask before a changed retention of a standalone node deletes messages; required without a terminal"),
    ]
      + groups.flatMap { group in group.options.map { $0.description(under: group.heading) } },
    notes: [
      "You can also set an option as an environment variable, named TIDINGS_ and the option in capitals with '_' instead of '-' "
        + "(TIDINGS_DRAIN_WINDOW), or as a key in the file. A flag overrides the environment, and the environment overrides the file.",
      "SIGTERM drains the node: it accepts no new connections, asks its clients to reconnect elsewhere, and exits with 0. "
        + "A second signal stops it immediately.",
    ],
    examples: [
      "tidings serve", "tidings serve --http 0.0.0.0:8080 --auth none --data /var/lib/tidings",
      "TIDINGS_RETENTION=7d,10GiB tidings serve --config tidings.json5",
    ])

  static let configOptionName = "config"

  /// The option called `name`; nil if there is none.
  static func named(_ name: String) -> Option? { table.first { $0.name == name } }
}

extension Option {
  /// The environment variable for this option.
  var variable: String { ServeOption.variablePrefix + String(name.uppercased().map { $0 == "-" ? "_" : $0 }) }

  fileprivate func description(under heading: String) -> OptionDescription {
    var description = OptionDescription(name, kind == .flag ? nil : placeholder, default: defaultText, help)
    description.heading = heading
    description.isCommon = ServeOption.common.contains(name)
    return description
  }
}

extension ListenerProtocol {
  fileprivate var addressOptions: [Option] {
    let remark = defaultPort == nil ? "" : "; if another program uses the default address, the node starts without it"
    return [
      Option(
        option, "ADDRESS", .endpoint, default: defaultEndpoint?.description ?? "off",
        "address for \(title), or 'off'" + remark),
      Option(tlsOption, "ADDRESS", .endpoint, default: "off", "address for \(title) with TLS; needs --certificate"),
    ]
  }
}
