public import Core

// A session, a consumer or a group of an anonymous client names the account whose quota it uses, because its name may
// have a guest token as its owner. Release 0.4.0 stored a hash of the client's IP address there. Such rows and their
// commands are in logs and backups, so they must be applied as before, for good.

extension AccountID {
  /// What a leader stores for a request of this account: nil unless the account is anonymous.
  public func stored(at level: FormatLevel) -> AccountID? {
    guard isAnonymous, level >= .second else { return nil }
    // Replicas of 0.4.0 take any value for an address, so all anonymous clients get the same one.
    return level >= .third ? .allAnonymous : AccountID(0).asAnonymous
  }
}

extension Owner {
  /// Whose quota a stored name uses.
  public init(of name: Bytes, chargedTo anonymousAccount: AccountID?) {
    switch anonymousAccount {
    case nil: self.init(of: name)
    case .allAnonymous?: self = .anonymous
    case let address?: self.init(anonymousAt: String(address.value, radix: 16))
    }
  }
}

extension Coder {
  /// Codes the result of `AccountID.stored(at:)` as the first addition of a value.
  public func anonymousAccount(_ account: AccountID?) -> AccountID? {
    added(1, account?.value, blank: UInt32(0)) { number($0) }.map { AccountID($0) }
  }
}
