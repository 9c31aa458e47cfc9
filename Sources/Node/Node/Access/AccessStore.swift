internal import Access
internal import Configuration
internal import Core
internal import Disks
internal import Hosting
internal import Synchronization

/// Holds the node's current access rules and credentials, and reloads them when their files change.
final class AccessStore: Sendable {
  private struct State {
    var control: AccessControl
    var fingerprints: [Fingerprint]
    /// The version of the files and keys at the last attempt to load them, whether it succeeded or not.
    var version: Version
  }

  private struct Version: Equatable {
    let files: [[Int]?]
    let keys: Int
  }

  private let files: AccessFiles
  private let fileSystem: any FileSystem
  private let downloads: KeyDownloads?
  private let state: Mutex<State>
  /// Checks one password after the other, so that guessing many cannot take a processor away from the event loops.
  private let passwords: Worker
  private let application: ApplicationClient?
  let passwordGate: NodePasswordGate

  convenience init(_ files: AccessFiles, on host: any Host) throws(UsageError) {
    let keyServers = try files.keyURLs.map { url throws(UsageError) in (url, try KeyDownloads.server(at: url, on: host))
    }
    let applicationServer = try files.applicationServer(on: host)
    let threads: (downloads: KeyDownloads?, application: ApplicationClient?, passwords: Worker)
    do throws(SystemError) {
      threads = (
        keyServers.isEmpty ? nil : try KeyDownloads(keyServers, on: host.machine),
        try applicationServer.map { server throws(SystemError) in try ApplicationClient.start(server, on: host.machine)
        }, try Worker(named: "passwords", on: host.machine)
      )
    } catch { throw UsageError("a thread for access control cannot start: \(error)") }
    let version = Version(files: files.version(in: host.files), keys: threads.downloads?.version ?? 0)
    let control = try files.load(from: host.files) { url throws(UsageError) in threads.downloads?.keys(at: url) }
    self.init(
      files, host, threads,
      State(control: control, fingerprints: try files.fingerprints(in: host.files), version: version))
  }

  private init(
    _ files: AccessFiles, _ host: any Host,
    _ threads: (downloads: KeyDownloads?, application: ApplicationClient?, passwords: Worker), _ state: State
  ) {
    self.files = files
    fileSystem = host.files
    downloads = threads.downloads
    application = threads.application
    passwords = threads.passwords
    passwordGate = NodePasswordGate(key: Bytes(host.machine.randomBytes(32)))
    self.state = Mutex(state)
  }

  var control: AccessControl { state.withLock(\.control) }
  var fingerprints: [Fingerprint] { state.withLock(\.fingerprints) }

  private var version: Version { Version(files: files.version(in: fileSystem), keys: downloads?.version ?? 0) }

  /// Checks credentials on another thread, and calls `done` there.
  func check(_ credentials: CredentialCheck, then done: @escaping @Sendable (CredentialResult) -> Void) {
    switch credentials {
    case .password(let password):
      passwords.perform {
        done(password.run() ? .accepted(Identity(user: password.user), validFor: nil) : .refused(PasswordCheck.wrong))
      }
    case .application(let credentials): application?.ask(credentials, then: done)
    }
  }

  /// Downloads the keys that are at a URL, from time to time. Returns what does not work with them and with the
  /// application.
  func refresh(at now: Instant) -> [String] {
    downloads?.refresh(at: now)
    let keys = (downloads?.problems ?? []).map {
      "The keys for tokens cannot be downloaded, so the node keeps using the previous keys. \($0)"
    }
    return keys
      + (application?.problem.map {
        ["The application at --access-url does not answer as expected, so some clients cannot sign in: \($0)"]
      } ?? [])
  }

  func stop() {
    passwords.stop()
    downloads?.stop()
    application?.stop()
  }

  func requestKeys() { downloads?.requestDownload() }

  /// Whether a file or a key has changed since the last attempt to load them.
  var hasChanged: Bool {
    let version = version
    return state.withLock { $0.version != version }
  }

  /// Loads the files. If that fails, everything stays as it is: a typing error must neither lock everybody out nor let
  /// anybody in.
  func reload() throws(UsageError) -> AccessControl {
    let version = version
    state.withLock { $0.version = version }
    let control = try files.load(from: fileSystem, isReload: true) { url throws(UsageError) in
      downloads?.keys(at: url)
    }
    let fingerprints = try files.fingerprints(in: fileSystem)
    state.withLock {
      $0.control = control
      $0.fingerprints = fingerprints
    }
    return control
  }
}
