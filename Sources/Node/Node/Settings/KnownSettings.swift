internal import Configuration
internal import Core
internal import Synchronization

/// The newest settings that this node knows. Its threads share them; each edge and each replica works with a copy.
final class KnownSettings: Sendable {
  private struct State {
    var file: StoredSettings
    var ignored: [Setting]
  }

  private let given: ClusterSettings
  private let state: Mutex<State>

  init(_ file: StoredSettings, _ configuration: NodeConfiguration) {
    given = configuration.settings
    let ignored = configuration.givenSettings.filter { $0.differs(configuration.settings, file.settings) }
    state = Mutex(State(file: file, ignored: ignored))
  }

  var file: StoredSettings { state.withLock { $0.file } }
  var current: ClusterSettings { file.settings }

  /// Adopts the settings if they are newer, and returns whether they were. If so, send `LoopMessage.settingsChanged`
  /// to all event loops.
  func learn(_ new: ClusterSettings) -> Bool {
    state.withLock { state in
      guard new.isNewer(than: state.file.settings) else { return false }
      state.file.settings = new
      state.ignored.removeAll { !$0.differs(given, new) }
      return true
    }
  }

  /// The command-line options that have differed from the cluster settings ever since the node started. An option that
  /// an operator has overridden later is not a mistake, and is not listed.
  var ignoredOptions: [String] {
    state.withLock { state in
      state.ignored.map {
        "--\($0.rawValue) \($0.text(in: given)), which is ignored: the cluster has \($0.text(in: state.file.settings))"
      }
    }
  }
}
