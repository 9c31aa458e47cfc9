internal import Configuration
internal import Core
internal import EdgeKit
internal import Node
internal import Sealing
internal import Synchronization
internal import TLS

/// The certificates of the node's encrypted listeners and links. They are loaded again when their files change;
/// existing connections stay.
final class CertificateStore: Certificates {
  private struct State {
    var contexts: [ListenerProtocol: TLSServerContext]
    var links: TLSLinkContext?
    var summaries: [CertificateSummary]
    /// The version of the files at the last attempt to load them, whether it succeeded or not.
    var version: [[Int]?]
  }

  private let files: CertificateFiles
  private let tickets: SessionTicketSecret
  private let state: Mutex<State>

  init(_ files: CertificateFiles, tickets: SessionTicketSecret) throws(UsageError) {
    self.files = files
    self.tickets = tickets
    state = Mutex(try CertificateStore.load(files, tickets))
  }

  private static func load(_ files: CertificateFiles, _ tickets: SessionTicketSecret) throws(UsageError) -> State {
    let version = files.version
    let loaded = try files.load()
    let clientAuthorities = try files.loadClientAuthorities()
    let links = try files.loadLinks()
    var contexts: [ListenerProtocol: TLSServerContext] = [:]
    do throws(TLSError) {
      for listener in listenerProtocols where !loaded.isEmpty {
        contexts[listener] = try TLSServerContext(
          loaded.map(\.certificate), applicationProtocols: listener.applicationProtocols,
          clientAuthorities: clientAuthorities, tickets: tickets)
      }
    } catch {
      throw UsageError("--certificate: \(error)")
    }
    let summaries = (loaded + [links?.loaded].compactMap(\.self)).map(\.summary)
    return State(contexts: contexts, links: links?.context, summaries: summaries, version: version)
  }

  /// The context for new connections.
  func context(for listener: ListenerProtocol) -> TLSServerContext? { state.withLock { $0.contexts[listener] } }

  /// The context for new links; nil if they use the cluster secret.
  var linkContext: TLSLinkContext? { state.withLock { $0.links } }

  var summaries: [CertificateSummary] { state.withLock(\.summaries) }

  /// Whether a file has changed since the last attempt to load them.
  var hasChanged: Bool {
    let version = files.version
    return state.withLock { $0.version != version }
  }

  /// Loads the files. If that fails, the node continues with the certificates that it has.
  func reload() throws(UsageError) {
    let version = files.version
    do throws(UsageError) {
      let loaded = try CertificateStore.load(files, tickets)
      state.withLock { $0 = loaded }
    } catch {
      state.withLock { $0.version = version }
      throw error
    }
  }
}
