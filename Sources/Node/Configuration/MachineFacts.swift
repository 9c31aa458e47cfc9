public import Access
public import Core
public import Hosting

/// Facts about the machine that a configuration is checked against, as the current user sees them.
public struct MachineFacts: Sendable {
  /// The state of the data directory.
  public enum Folder: Sendable, Equatable {
    /// The directory does not exist. The node will create it, or cannot because it lacks permission.
    case missing(canBeCreated: Bool)
    /// The directory does not exist, and no user can create it there.
    case notCreatable
    case notADirectory
    case notWritable
    /// The directory contains something else. The text gives the reason.
    case notADataDirectory(String)
    case usable
  }

  public var folder: Folder
  /// Free space where the data directory is or will be; nil if unknown.
  public var freeBytes: Int?
  /// The hard limit of open files. A node raises its own limit to this value.
  public var openFiles: Int
  public var processors: Int
  /// Whether other users than the owner can read the file with the cluster secret.
  public var secretIsReadableByOthers = false
  /// Why the files with rules, users and keys cannot be used; nil if they can.
  public var accessProblem: UsageError?
  /// The rules from these files; nil without access control.
  public var accessPolicy: AccessPolicy?
  /// The node's certificates, or why they cannot be used.
  public var certificates: Result<[CertificateSummary], UsageError> = .success([])
  public var now = WallTime(milliseconds: 0)
  /// Private keys that other users than the owner and its group can read.
  public var exposedKeys: [String] = []
  /// Whether the host name resolves to an address that other nodes can reach.
  public var isHostNameReachable = true
  /// The addresses of an endpoint; none if its name is unknown.
  public var resolve: @Sendable (Endpoint) -> [SocketAddress] = { endpoint in
    var address = SocketAddress(numericHost: endpoint.host)
    address?.port = endpoint.port
    return address.map { [$0] } ?? []
  }

  public init(folder: Folder, freeBytes: Int?, openFiles: Int, processors: Int) {
    self.folder = folder
    self.freeBytes = freeBytes
    self.openFiles = openFiles
    self.processors = processors
  }
}
