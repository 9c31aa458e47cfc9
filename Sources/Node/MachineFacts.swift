public import Core
internal import Disks
internal import Glibc
internal import Reactor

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
  /// The node's certificates, or why they cannot be used.
  public var certificates: Result<[CertificateSummary], UsageError> = .success([])
  public var now = WallTime(milliseconds: 0)
  /// Private keys that other users than the owner and its group can read.
  public var exposedKeys: [String] = []
  /// Whether the host name resolves to an address that other nodes can reach.
  public var isHostNameReachable = true

  public init(folder: Folder, freeBytes: Int?, openFiles: Int, processors: Int) {
    self.folder = folder
    self.freeBytes = freeBytes
    self.openFiles = openFiles
    self.processors = processors
  }

  /// Collects the facts without changing anything.
  public static func collect(for configuration: NodeConfiguration, processors: Int) -> MachineFacts {
    var facts = MachineFacts(
      folder: folder(configuration.dataDirectory), freeBytes: freeBytes(near: configuration.dataDirectory), openFiles: openFiles(),
      processors: processors)
    if let file = configuration.clusterSecretFile, let mode = mode(of: file) {
      facts.secretIsReadableByOthers = mode & (S_IRGRP | S_IROTH) != 0
    }
    if let file = configuration.access.tokenSecret, let mode = mode(of: file), mode & S_IROTH != 0 { facts.exposedKeys.append(file) }
    if let files = CertificateFiles(configuration) {
      facts.now = SystemClock.wall()
      facts.exposedKeys += Set(files.allPairs.map(\.key)).sorted().filter { file in mode(of: file).map { $0 & S_IROTH != 0 } ?? false }
      do throws(UsageError) {
        _ = try files.loadClientAuthorities()
        let loaded = try files.load() + [files.loadLinks()?.loaded].compactMap(\.self)
        facts.certificates = .success(loaded.map(CertificateSummary.init))
      } catch {
        facts.certificates = .failure(error)
      }
    }
    do throws(UsageError) { _ = try configuration.access.load(keysAt: KeyDownloads.download) } catch { facts.accessProblem = error }
    if configuration.isClustered, configuration.advertise == nil, let bound = address(configuration.clusterEndpoint), bound.isUnspecified {
      facts.isHostNameReachable = NodeBootstrap.address(of: configuration.hostName, like: bound) != nil
    }
    return facts
  }

  private static func address(_ endpoint: Endpoint) -> SocketAddress? {
    do throws(ReactorError) {
      return try Address(host: endpoint.host, port: endpoint.port).resolve().first
    } catch {
      return nil // An unknown name is not the unspecified address.
    }
  }

  private static func mode(of path: String) -> mode_t? {
    var found = stat()
    return stat(path, &found) == 0 ? found.st_mode : nil
  }

  private static func folder(_ path: String) -> Folder {
    guard let mode = mode(of: path) else {
      let parent = existingParent(of: path)
      guard supportsFiles(parent) else { return .notCreatable }
      return .missing(canBeCreated: access(parent, W_OK | X_OK) == 0)
    }
    guard mode & S_IFMT == S_IFDIR else { return .notADirectory }
    guard access(path, R_OK | W_OK | X_OK) == 0 else { return .notWritable }
    return DataDirectory.problem(at: path).map { .notADataDirectory($0.description) } ?? .usable
  }

  /// The nearest directory above `path` that exists.
  private static func existingParent(of path: String) -> String {
    let root = path.hasPrefix("/") ? "/" : ""
    var parts = path.split(separator: "/")
    while !parts.isEmpty {
      parts.removeLast()
      let folder = root + parts.joined(separator: "/")
      if !parts.isEmpty, mode(of: folder) != nil { return folder }
    }
    return root.isEmpty ? "." : root
  }

  /// Whether `path` is a directory that can contain files. The kernel's virtual file systems, such as `/proc`, cannot.
  private static func supportsFiles(_ path: String) -> Bool {
    guard let mode = mode(of: path), mode & S_IFMT == S_IFDIR else { return false }
    return DataDirectory.supportsFiles(path)
  }

  private static func freeBytes(near path: String) -> Int? {
    var found = statvfs()
    guard statvfs(mode(of: path) == nil ? existingParent(of: path) : path, &found) == 0 else { return nil }
    return Int(clamping: UInt64(found.f_bavail) * UInt64(found.f_frsize))
  }

  private static func openFiles() -> Int {
    var limit = rlimit()
    guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else { return Int.max }
    return Int(clamping: limit.rlim_max)
  }
}
