internal import OutgoingHTTP
public import Configuration
public import Core
public import Disks
public import EdgeKit
internal import Glibc
internal import HTTP
public import Hosting
internal import Links
internal import Linux
public import Logging
public import Node
public import Sealing
internal import SecureLinks
internal import TLS

/// The `Host` of a real node: this process, its files and its network.
public struct LinuxHost: Host {
  /// How long the main thread waits for a signal before it looks at the node again.
  private static let stepInterval = TimeSpan.milliseconds(20)

  public let machine: any Machine = LinuxMachine()
  public let files: any FileSystem = LinuxFiles()
  public let logOutput: any LogOutput = LogDescriptor(2)
  public var processID: Int { Int(getpid()) }
  public let noteApplying: @Sendable ((position: Position, time: WallTime)?) -> Void = { CrashReport.noteApplying($0) }

  public init() {}

  /// Runs a node until it stops. Returns the exit code of the process.
  public func serve(_ configuration: NodeConfiguration) throws(SystemError) -> Int32 {
    let signals = try SignalSource.open()
    _ = try SystemResources.raiseDescriptorLimit()
    let node = TidingsNode(configuration, host: self)
    if node.logFormat == .json { CrashReport.useJSON() }
    var code = node.step(nil)
    while true {
      if let code { return code }
      code = node.step(signals.next(within: Self.stepInterval))
    }
  }

  public func connections(for configuration: NodeConfiguration, secret: ClusterSecret) throws(UsageError)
    -> any Connections
  {
    guard let files = CertificateFiles(configuration) else {
      return LinuxConnections(store: nil, secret: secret, encryptsClients: false)
    }
    // Without a secret file, the cluster's secret is known to everyone. The clients' sessions then end with the node's
    // process.
    let ownKey = Bytes(machine.randomBytes(32))
    let tickets =
      configuration.clusterSecret == nil ? SessionTicketSecret(random: ownKey.bytes) : secret.sendingKey.sessionTickets
    return LinuxConnections(
      store: try CertificateStore(files, tickets: tickets), secret: secret, encryptsClients: configuration.usesTLS)
  }

  public func webServer(at url: String) throws(UsageError) -> any WebServer {
    // A fragment stays in the address, which is then refused.
    let address = url.contains("#") ? url : String(url.prefix { $0 != "?" })
    do throws(TextParseError) {
      let server = try ServerURL(reading: address)
      return RemoteServer(url: server, target: server.target(of: address) + url.dropFirst(address.count))
    } catch { throw UsageError("\(error)") }
  }

  public func connectToDatabase(at url: String) throws(Problem) -> any DatabaseConnection {
    try PostgresConnection(url)
  }
}

private struct LinuxConnections: Connections {
  let store: CertificateStore?
  let secret: ClusterSecret
  let encryptsClients: Bool

  var certificates: (any Certificates)? { store }

  func clientSockets(on loop: any LoopControl, counts: ClientCounts) -> any ClientSockets {
    LinuxClientSockets(loop: loop, counts: counts, certificates: encryptsClients ? store : nil)
  }

  func linkNetwork(on loop: any LoopControl) -> any LinkNetwork {
    TLSLinkNetwork(secret: secret, loop: loop) { store?.linkContext }
  }
}

private struct RemoteServer: WebServer {
  let url: ServerURL
  let target: String

  func makeClient(timeout: TimeSpan, maximumResponse: Int) -> any WebClient {
    RemoteClient(client: HTTPClient(server: url, timeout: timeout, maximumResponse: maximumResponse), target: target)
  }
}

private struct RemoteClient: WebClient {
  let client: HTTPClient
  let target: String

  func request(json body: Bytes?, headers: [(name: String, value: String)]) throws(WebError) -> WebResponse {
    var request = ClientRequest(body == nil ? .get : .post, target)
    if let body {
      let defaults = ["Content-Type", "Accept"].filter { name in
        !headers.contains { $0.name.lowercased() == name.lowercased() }
      }
      request.headers = defaults.map { ($0, "application/json") }
      request.body = body
    }
    request.headers += headers
    request.isRepeatable = true
    do throws(ClientError) {
      let response = try client.perform(request)
      return WebResponse(
        status: response.status, body: response.body, maximumAge: response.maximumAge, retryAfter: response.retryAfter)
    } catch {
      throw WebError(error == .disconnected ? "it closed the connection" : error.description)
    }
  }
}

/// Writes the log to a file descriptor.
struct LogDescriptor: LogOutput {
  private let descriptor: Int32

  init(_ descriptor: Int32) { self.descriptor = descriptor }

  var isTerminal: Bool { isatty(descriptor) == 1 }

  func write(_ line: UnsafeRawBufferPointer, timeout: TimeSpan) -> Bool {
    var ready = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
    guard poll(&ready, 1, Int32(timeout.milliseconds)) == 1, ready.revents & Int16(POLLOUT) != 0 else { return false }
    var written = -1
    repeat { written = Glibc.write(descriptor, line.baseAddress, line.count) } while written < 0 && errno == EINTR
    return written == line.count
  }
}
