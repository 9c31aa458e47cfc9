internal import Access
internal import Configuration
internal import Core
internal import Hosting
internal import Synchronization

/// The key sets of `--jwt-keys` that are at a URL. They are downloaded again and again, because providers replace their
/// keys.
final class KeyDownloads: Sendable {
  /// The longest time for which tokens with a new key are refused.
  static let interval = TimeSpan.seconds(60)
  static let retryInterval = TimeSpan.seconds(5)
  /// The longest time for one download, so also for the start of a node whose provider does not answer.
  static let timeout = TimeSpan.seconds(5)

  private struct State {
    var keys: [String: TokenKeys] = [:]
    var texts: [String: Bytes] = [:]
    /// What went wrong last, by URL.
    var problems: [String: String] = [:]
    /// Changes with the keys.
    var version = 0
    var nextAt = Instant.zero
    var isDownloading = false
  }

  private let servers: [(url: String, server: any WebServer)]
  private let machine: any Machine
  private let worker: Worker
  private let state = Mutex(State())

  convenience init(_ servers: [(url: String, server: any WebServer)], on machine: any Machine) throws(SystemError) {
    self.init(servers, machine, try Worker(named: "token-keys", on: machine))
    download()
  }

  private init(_ servers: [(url: String, server: any WebServer)], _ machine: any Machine, _ worker: Worker) {
    self.servers = servers
    self.machine = machine
    self.worker = worker
  }

  func stop() { worker.finish() }

  static func isURL(_ text: String) -> Bool { text.contains("://") }

  static func server(at url: String, on host: any Host) throws(UsageError) -> any WebServer {
    do throws(UsageError) { return try host.webServer(at: url) } catch {
      throw UsageError("--jwt-keys: \(error.problem)")
    }
  }

  /// nil if they were never downloaded.
  func keys(at url: String) -> TokenKeys? { state.withLock { $0.keys[url] } }

  var version: Int { state.withLock(\.version) }

  /// Why keys cannot be downloaded; empty if all can.
  var problems: [String] {
    state.withLock { state in state.problems.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" } }
  }

  /// The next call to `refresh` downloads the keys.
  func requestDownload() { state.withLock { $0.nextAt = .zero } }

  /// Starts a download on another thread if it is time.
  func refresh(at now: Instant) {
    let isDue = state.withLock { now >= $0.nextAt && !exchange(&$0.isDownloading, with: true) }
    if isDue { worker.perform { self.download() } }
  }

  private func download() {
    var found: [String: Result<Bytes, UsageError>] = [:]
    for (url, server) in servers {
      do throws(UsageError) { found[url] = .success(try KeyDownloads.text(at: server)) } catch {
        found[url] = .failure(error)
      }
    }
    let now = machine.monotonicTime()
    state.withLock { state in
      for (url, result) in found {
        switch result {
        case .success(let text):
          state.problems[url] = nil
          guard text != state.texts[url] else { continue }
          do throws(UsageError) {
            state.keys[url] = try KeyDownloads.keys(text, isReplacement: state.keys[url] != nil)
            state.texts[url] = text
            state.version += 1
          } catch { state.problems[url] = error.problem }
        // The keys that are there remain.
        case .failure(let error): state.problems[url] = error.problem
        }
      }
      state.nextAt = now + (state.problems.isEmpty ? KeyDownloads.interval : KeyDownloads.retryInterval)
      state.isDownloading = false
    }
  }

  /// Downloads the keys once, for command-line tools.
  static func download(_ url: String, on host: any Host) throws(UsageError) -> TokenKeys {
    let server = try server(at: url, on: host)
    do throws(UsageError) { return try keys(text(at: server)) } catch {
      throw UsageError("--jwt-keys \(url): \(error.problem)")
    }
  }

  private static func text(at server: any WebServer) throws(UsageError) -> Bytes {
    let response: WebResponse
    do throws(WebError) {
      response = try server.makeClient(timeout: timeout, maximumResponse: AccessFiles.maximumBytes).request(
        json: nil, headers: [])
    } catch { throw UsageError(error.reason) }
    guard (200..<300).contains(response.status) else {
      throw UsageError("the server answered with status \(response.status)")
    }
    return response.body
  }

  private static func keys(_ text: Bytes, isReplacement: Bool = false) throws(UsageError) -> TokenKeys {
    do throws(TokenError) { return try TokenKeys(parsing: text, isReplacement: isReplacement) } catch {
      throw UsageError("\(error)")
    }
  }
}
