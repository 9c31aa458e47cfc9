import Core
import MQTTSessions
import ShardAPI

/// The sessions that a shard stores, as an edge sees them.
struct ModelSessions {
  struct Kept {
    var epoch: UInt64 = 0
    var identity: UInt64 = 0
    var owner: EdgeIdentity?
    var subscriptions = Bytes()
    var progress = Bytes()
    var isExact = false
  }

  private(set) var byClient: [Bytes: Kept] = [:]
  /// All changes that were requested.
  private(set) var changes: [SessionChange] = []
  /// If set, all requests fail with this error.
  var refusal: ShardError?

  mutating func handle(_ operation: SessionOperation) -> Result<SessionReply.Answer, ShardError> {
    if let refusal { return .failure(refusal) }
    switch operation {
    case .unused: return .success(.done)
    case .claim: return .success(.lost([]))
    case .search, .find: return .success(.found([], remaining: 0))
    case .holders: return .success(.holders(.blank))
    case .change(let change):
      changes.append(change)
      switch change {
      case .open(let opening): return .success(.opened(open(opening)))
      case .save(let save): return apply(save) ? .success(.done) : .failure(.sessionLost)
      case .close(let closing):
        guard apply(closing.save) else { return .failure(.sessionLost) }
        let client = closing.save.claim.client
        byClient[client]?.owner = nil
        byClient[client]?.isExact = true
        if closing.expiry == 0 { byClient[client] = nil }
        return .success(.done)
      case .ownerLost, .expire, .removeWill: return .success(.done)
      case .saveByPatch, .closeByPatch: preconditionFailure("only leaders make patches")
      }
    }
  }

  private mutating func open(_ opening: SessionOpening) -> SessionOpened {
    let before = opening.isClean ? nil : byClient[opening.client]
    var kept = before ?? Kept(epoch: byClient[opening.client]?.epoch ?? 0, identity: opening.nonce)
    kept.epoch += 1
    kept.owner = opening.owner
    byClient[opening.client] = kept
    return SessionOpened(
      epoch: kept.epoch, identity: kept.identity,
      kept: before.map { SavedSession(subscriptions: $0.subscriptions, progress: $0.progress, isExact: $0.isExact) })
  }

  private mutating func apply(_ save: SessionSave) -> Bool {
    guard let kept = byClient[save.claim.client], kept.epoch == save.claim.epoch, kept.owner != nil else {
      return false
    }
    if let subscriptions = save.subscriptions { byClient[save.claim.client]?.subscriptions = subscriptions }
    if let progress = save.progress { byClient[save.claim.client]?.progress = progress }
    return true
  }
}
