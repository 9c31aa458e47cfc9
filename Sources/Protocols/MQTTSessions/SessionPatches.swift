internal import Core

/// Replaces large saves by `Patch`es before the leader proposes them. Otherwise a client could make the shard write its
/// whole session for every packet.
struct SessionPatches {
  /// Smaller saves are written as they are.
  private static let smallestSave = 256

  private struct Parts {
    var subscriptions: Bytes
    var progress: Bytes
    /// The changes that are proposed and not applied.
    var pending = 0
  }

  /// What the sessions will contain when their proposed changes are applied. If one of them is refused, the patches
  /// after it are refused too, and the edge repeats them.
  private var proposed: [Bytes: Parts] = [:]

  /// Returns nil if the change should be proposed as it is. Otherwise, call `finished` when it has its result.
  mutating func patch(_ change: SessionChange, of table: SessionTable) -> (change: SessionChange, client: Bytes)? {
    switch change {
    case .save(let save): return patch(save, of: table).map { (.saveByPatch($0), save.claim.client) }
    case .close(var closing):
      guard let patched = patch(closing.save, of: table) else { return nil }
      closing.save = patched
      return (.closeByPatch(closing), patched.claim.client)
    default: return nil
    }
  }

  private mutating func patch(_ save: SessionSave, of table: SessionTable) -> SessionSave? {
    let client = save.claim.client
    guard
      (save.subscriptions?.count ?? 0) + (save.progress?.count ?? 0) >= Self.smallestSave || proposed[client] != nil,
      var parts = proposed[client]
        ?? table[client].map({ Parts(subscriptions: $0.subscriptions, progress: $0.progress) })
    else { return nil }
    var patched = save
    patched.subscriptions = save.subscriptions.map {
      Patch.make(from: exchange(&parts.subscriptions, with: $0), to: $0)
    }
    patched.progress = save.progress.map { Patch.make(from: exchange(&parts.progress, with: $0), to: $0) }
    guard patched.isStorable else { return nil }
    parts.pending += 1
    proposed[client] = parts
    return patched
  }

  mutating func finished(_ client: Bytes) {
    proposed[client]?.pending -= 1
    if proposed[client]?.pending == 0 { proposed[client] = nil }
  }
}

extension SessionSave {
  /// The save whose parts are these patches, applied to `session`. Nil if they were made from other parts.
  func applyingPatches(to session: StoredSession?) -> SessionSave? {
    var whole = SessionSave(claim, number: number, subscriptions: nil, progress: nil)
    // The parts of such a save are not stored.
    guard let session, session.epoch == claim.epoch, session.owner != nil, session.expiry > 0, number > session.lastSave
    else { return whole }
    whole.subscriptions = subscriptions.flatMap {
      Patch.apply($0, to: session.subscriptions, maximumLength: SessionChange.maximumPartLength)
    }
    whole.progress = progress.flatMap {
      Patch.apply($0, to: session.progress, maximumLength: SessionChange.maximumPartLength)
    }
    return (whole.subscriptions == nil) == (subscriptions == nil) && (whole.progress == nil) == (progress == nil)
      ? whole : nil
  }
}
