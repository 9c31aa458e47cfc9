package import Core

/// The latest use of a `server` token without `sub` as an owner. Each such token is an owner of its own, so the next
/// token silently gets other idempotency keys, consumers and groups.
package struct NamelessServer {
  fileprivate let access: ClientAccess
  fileprivate let owned: StaticString
  fileprivate let time: Instant

  /// For the status. It stays while the token is connected, because a worker joins its group only once.
  package func notice(at now: Instant) -> String? {
    guard now - time < PluginReport.noticeTime || !access.connections.isEmpty else { return nil }
    return "a server token without 'sub' owns \(owned), which the next token will not find; give the token a 'sub',"
      + " such as 'backend'"
  }
}

extension ClientCommands {
  /// Call this when the client uses something that belongs to its `owner`, such as "a consumer".
  public func noteOwnership(of owned: StaticString) {
    guard access.isNamelessServer else { return }
    context.namelessServer = NamelessServer(access: access, owned: owned, time: context.now)
  }
}
