internal import Access
internal import Core
internal import Synchronization

/// The `PasswordGate` that all event loops of the node share.
final class NodePasswordGate: SharedPasswordGate, Sendable {
  let key: Bytes
  private let gate = Mutex(PasswordGate())

  init(key: Bytes) { self.key = key }

  func update<Result: Sendable>(_ change: (inout PasswordGate) -> Result) -> Result { gate.withLock { change(&$0) } }
}
