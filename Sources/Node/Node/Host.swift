public import Access
public import Configuration
public import Core
public import Disks
public import EdgeKit
public import Hosting
public import Links
public import Logging
public import Sealing

/// A node's interface to the outside world. `LinuxHost` is the real implementation, and the simulator provides another
/// for the same node code.
public protocol Host: Sendable {
  var machine: any Machine { get }
  var files: any FileSystem { get }
  var logOutput: any LogOutput { get }
  var processID: Int { get }
  /// Names the entry of a shard's log that the calling thread is applying, for the report of a crash; nil afterwards.
  var noteApplying: @Sendable ((position: Position, time: WallTime)?) -> Void { get }
  /// Loads what protects the node's connections: its certificates, if the configuration names any.
  func connections(for configuration: NodeConfiguration, secret: ClusterSecret) throws(UsageError) -> any Connections
  /// Checks the URL, but does not connect yet.
  func webServer(at url: String) throws(UsageError) -> any WebServer
  /// Waits for the connection. The problem never contains the password.
  func connectToDatabase(at url: String) throws(Problem) -> any DatabaseConnection
}

/// A blocking connection to a database. Only one thread may use it, and never an event loop. See `Database`.
public protocol DatabaseConnection: AnyObject {
  func run(_ statement: String, with parameter: Bytes) throws(Problem) -> Bytes
}

/// The TCP connections of a node. Encryption happens behind this boundary, so the node sees only plain bytes.
public protocol Connections: Sendable {
  /// nil if the node has none.
  var certificates: (any Certificates)? { get }
  func clientSockets(on loop: any LoopControl, counts: ClientCounts) -> any ClientSockets
  func linkNetwork(on loop: any LoopControl) -> any LinkNetwork
}

/// The sockets that the listeners of one event loop have accepted. `SocketHost` describes the functions.
public protocol ClientSockets: AnyObject {
  /// nil if no listener uses TLS.
  var encryption: (any ClientEncryption)? { get }
  func watch(_ socket: FileDescriptor, for connection: PollToken) -> Bool
  func receive(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer) -> ClientInput
  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: FileDescriptor) -> IOResult
  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: FileDescriptor) -> IOResult
  func finishSending(_ socket: FileDescriptor)
  func unacknowledgedBytes(of socket: FileDescriptor) -> Int
  func bufferedBytes(of socket: FileDescriptor) -> Int
  func close(_ socket: FileDescriptor, discardsOutput: Bool)
}

/// TLS for some of the client sockets of one event loop.
public protocol ClientEncryption: AnyObject {
  /// The client on this new socket speaks TLS.
  func encrypt(_ socket: FileDescriptor, for listener: ListenerProtocol)
  func isEncrypted(_ socket: FileDescriptor) -> Bool
  func credentials(of socket: FileDescriptor) -> Credentials?
  func applicationProtocol(of socket: FileDescriptor) -> String?
  func handshakeFailure(of socket: FileDescriptor) -> String?
  /// See `SocketHost.heldBytes`.
  func heldBytes(of socket: FileDescriptor) -> Int
  func receiveUnencrypted(from socket: FileDescriptor, into target: UnsafeMutableRawBufferPointer) -> ClientInput
  /// Call this before the edge handles the event.
  func socketReady(_ token: PollToken)
  /// Closes the sockets whose last bytes could not be sent in time. Call it once a second.
  func closeExpired()
}

/// The certificates of a node's listeners and links.
public protocol Certificates: Sendable {
  var summaries: [CertificateSummary] { get }
  /// Whether a file has changed since the last attempt to load them.
  var hasChanged: Bool { get }
  /// Loads the files. If that fails, the node continues with the certificates that it has. Existing connections stay.
  func reload() throws(UsageError)
}

/// A server that the node sends requests to.
public protocol WebServer: Sendable {
  func makeClient(timeout: TimeSpan, maximumResponse: Int) -> any WebClient
}

/// A blocking HTTP client. Only one thread may use it, and never an event loop.
public protocol WebClient {
  /// Sends a GET, or a POST if there is a body. The request may arrive twice.
  func request(json body: Bytes?, headers: [(name: String, value: String)]) throws(WebError) -> WebResponse
}

public struct WebResponse: Sendable {
  public let status: Int
  public let body: Bytes
  /// For how long the response may be used again.
  public let maximumAge: TimeSpan?
  /// How long the server wants the node to wait before it tries again.
  public let retryAfter: TimeSpan?

  public init(status: Int, body: Bytes, maximumAge: TimeSpan?, retryAfter: TimeSpan?) {
    self.retryAfter = retryAfter
    self.status = status
    self.body = body
    self.maximumAge = maximumAge
  }
}

/// Why there is no response.
public struct WebError: Error {
  public let reason: String

  public init(_ reason: String) { self.reason = reason }
}
