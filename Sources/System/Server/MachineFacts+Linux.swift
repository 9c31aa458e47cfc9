internal import Access
public import Configuration
internal import Core
internal import Disks
internal import Glibc
internal import Hosting
internal import Linux
internal import Node

extension MachineFacts {
  /// Collects the facts without changing anything.
  public static func collect(for configuration: NodeConfiguration, processors: Int) -> MachineFacts {
    let host = LinuxHost()
    var facts = MachineFacts(
      folder: folder(configuration.dataDirectory), freeBytes: freeBytes(near: configuration.dataDirectory),
      openFiles: openFiles(), processors: processors)
    if let file = configuration.clusterSecretFile, let mode = mode(of: file) {
      facts.secretIsReadableByOthers = mode & (S_IRGRP | S_IROTH) != 0
    }
    for case let file? in [configuration.access.tokenSecret, configuration.access.applications] {
      if let mode = mode(of: file), mode & S_IROTH != 0 { facts.exposedKeys.append(file) }
    }
    if let files = CertificateFiles(configuration) {
      facts.now = SystemClock.wall()
      facts.exposedKeys += Set(files.allPairs.map(\.key)).sorted().filter { file in
        mode(of: file).map { $0 & S_IROTH != 0 } ?? false
      }
      do throws(UsageError) {
        _ = try files.loadClientAuthorities()
        let loaded = try files.load() + [files.loadLinks()?.loaded].compactMap(\.self)
        facts.certificates = .success(loaded.map(\.summary))
      } catch {
        facts.certificates = .failure(error)
      }
    }
    facts.resolve = { host.machine.addresses(of: $0) }
    do throws(UsageError) { facts.accessPolicy = try configuration.access.loadOnce(on: host).policy } catch {
      facts.accessProblem = error
    }
    if configuration.isClustered, configuration.advertise == nil,
      let bound = facts.resolve(configuration.clusterEndpoint).first, bound.isUnspecified
    {
      facts.isHostNameReachable = host.machine.reachableAddress(of: configuration.hostName, like: bound) != nil
    }
    return facts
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
    return DataDirectory.problem(at: path, in: LinuxFiles()).map { .notADataDirectory($0.description) } ?? .usable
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
    return LinuxFiles.supportsFiles(path)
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
