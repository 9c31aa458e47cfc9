internal import Access
internal import Core
internal import Reactor
internal import Synchronization

/// Who may do what on this node. The files are loaded again when they change.
final class AccessStore: Sendable {
  private struct State {
    var control: AccessControl
    /// Of the files and keys that were loaded last, successfully or not.
    var version: Version
  }

  private struct Version: Equatable {
    let files: [FileVersion?]
    let keys: Int
  }

  private let files: AccessFiles
  private let downloads: KeyDownloads?
  private let state: Mutex<State>
  private let passwords: PasswordThread
  private let application: ApplicationClient?
  let usages = UserUsages()
  let passwordGate = NodePasswordGate()

  init(_ files: AccessFiles) throws(UsageError) {
    self.files = files
    downloads = files.keyURLs.isEmpty ? nil : try KeyDownloads(files.keyURLs)
    let version = Version(files: files.version, keys: downloads?.version ?? 0)
    let downloads = downloads
    state = Mutex(State(control: try files.load { url throws(UsageError) in downloads?.keys(at: url) }, version: version))
    application = try files.application.map { url throws(UsageError) in try ApplicationClient(url) }
    do throws(ReactorError) { passwords = try PasswordThread() } catch { throw UsageError("the thread that checks passwords cannot start: \(error)") }
  }

  var control: AccessControl { state.withLock(\.control) }

  private var version: Version { Version(files: files.version, keys: downloads?.version ?? 0) }

  /// Checks credentials on another thread, and calls `done` there.
  func check(_ credentials: CredentialCheck, then done: @escaping @Sendable (CredentialResult) -> Void) {
    switch credentials {
    case .password(let password):
      passwords.check(password) { done($0 ? .accepted(Identity(user: password.user), validFor: nil) : .refused(PasswordCheck.wrong)) }
    case .application(let credentials): application?.ask(credentials, then: done)
    }
  }

  /// Downloads the keys that are at a URL, from time to time. Returns what does not work with them and with the application.
  func refresh(at now: Instant) throws(ReactorError) -> [String] {
    try downloads?.refresh(at: now)
    let keys = (downloads?.problems ?? []).map {
      "The keys for tokens cannot be downloaded, so the node continues with those that it has. \($0)"
    }
    return keys
      + (application?.problem.map { ["The application of --access-url does not answer as expected, so some clients cannot sign in: \($0)"] } ?? [])
  }

  func stop() {
    passwords.stop()
    application?.stop()
  }

  func requestKeys() { downloads?.requestDownload() }

  /// Whether a file or a key has changed since the last attempt to load them.
  var hasChanged: Bool {
    let version = version
    return state.withLock { $0.version != version }
  }

  /// Loads the files. If that fails, everything stays as it is: a typing error must neither lock everybody out nor let anybody in.
  func reload() throws(UsageError) -> AccessControl {
    let version = version
    state.withLock { $0.version = version }
    let control = try files.load { url throws(UsageError) in downloads?.keys(at: url) }
    state.withLock { $0.control = control }
    return control
  }
}
