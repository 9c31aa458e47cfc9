internal import Access
internal import Core
internal import Synchronization

/// The `PasswordGate` that all event loops of the node share.
final class NodePasswordGate: SharedPasswordGate, Sendable {
  let key = Bytes((0..<32).map { _ in UInt8.random(in: 0...255) })
  private let gate = Mutex(PasswordGate())

  func update<Result: Sendable>(_ change: (inout PasswordGate) -> Result) -> Result { gate.withLock { change(&$0) } }
}
