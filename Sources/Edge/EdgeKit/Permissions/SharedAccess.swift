public import Access
internal import Synchronization

/// The access rules and stored lists of a node. A change takes effect on all event loops at the same moment.
///
/// Each loop works with a copy, and compares `changeCount` before it handles input. Sending a message to each loop
/// would leave a race: a client that one loop has disconnected could sign in at another loop that has not read the
/// message yet. On a busy machine, that happened in 3% of the attempts.
public final class SharedAccess: Sendable {
  package struct State {
    package var control: AccessControl?
    /// Nil until a plug-in has provided the lists.
    package var stored: StoredAccess?
    /// `newest` counts the changes that can reduce a client's access. `ofFiles` is the value of `newest` at the last
    /// change of the files.
    package var version = (newest: 0, ofFiles: 0)
  }

  package let meters = UserMeters()
  package let largestHoldings = LargestHoldings()
  private let guarded: Mutex<State>
  private let changes = Atomic(0)

  /// With nil, everybody may do everything.
  public init(_ control: AccessControl?) { guarded = Mutex(State(control: control)) }

  package var changeCount: Int { changes.load(ordering: .acquiring) }
  package var state: State { guarded.withLock { $0 } }

  package func replace(_ control: AccessControl) {
    change {
      $0.control = control
      $0.version = ($0.version.newest + 1, $0.version.newest + 1)
    }
  }

  package func replace(_ stored: StoredAccess, restricts: Bool) {
    change {
      $0.stored = stored
      if restricts { $0.version.newest += 1 }
    }
  }

  private func change(_ apply: (inout State) -> Void) {
    guarded.withLock {
      apply(&$0)
      changes.add(1, ordering: .releasing)
    }
  }
}
