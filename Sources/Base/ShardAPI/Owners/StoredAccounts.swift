public import Core

// A session, a consumer or a group of an anonymous client names the account whose quota it uses, because its name may
// have a guest token as its owner.

extension AccountID {
  /// What a leader stores for a request of this account: nil unless the account is anonymous.
  public var stored: AccountID? { isAnonymous ? .allAnonymous : nil }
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
  /// Codes the result of `AccountID.stored` as the first addition of a value.
  public func anonymousAccount(_ account: AccountID?) -> AccountID? {
    added(1, account?.value, blank: UInt32(0)) { number($0) }.map { AccountID($0) }
  }
}
