internal import Core

/// One line of the access file: who may do what.
public struct AccessRule: Hashable, Sendable {
  public enum Subject: Hashable, Sendable {
    /// All clients, also those that have not signed in.
    case anyone
    /// All clients that have signed in.
    case users
    case user(String)
    /// Clients whose token has this claim, or a list that contains the value.
    case claim(String, String)

    func includes(_ identity: Identity) -> Bool {
      switch self {
      case .anyone: true
      case .users: identity.isSignedIn
      case .user(let name): identity.user?.hasSameBytes(as: name) ?? false
      case .claim(let name, let value): identity.claims[Bytes(name)]?.contains { $0.hasSameBytes(as: value) } ?? false
      }
    }
  }

  public let line: Int
  /// The line as it was written.
  public let text: String
  public let subject: Subject
  public let permissions: [Permission]
}

/// Revokes tokens, certificates or a user. It comes from the access file or from a `StoredRevocation`, and overrides
/// every rule.
public struct Revocation: Hashable, Sendable {
  enum Target: Hashable, Sendable {
    /// The token with this identifier.
    case token(String)
    /// All tokens and certificates of a user that were issued before a time. Without a time, also the user's password.
    case user(String, issuedBefore: WallTime?)
    /// All tokens that were issued before a time.
    case tokens(issuedBefore: WallTime)
  }

  /// Nil if it is not from the file.
  public let line: Int?
  /// The line as it was written.
  public let text: String
  let target: Target

  var dependsOnAge: Bool {
    switch target {
    case .token, .user(_, nil): false
    case .user, .tokens: true
    }
  }

  func applies(to identity: Identity) -> Bool {
    switch target {
    case .token(let id): identity.tokenID?.hasSameBytes(as: id) ?? false
    case .user(let name, nil): identity.user?.hasSameBytes(as: name) ?? false
    case .user(let name, let time?):
      (identity.user?.hasSameBytes(as: name) ?? false) && identity.wasIssued(before: time)
    case .tokens(let time): identity.isFromToken && identity.wasIssued(before: time)
    }
  }
}

extension String {
  /// Compares the UTF-8 bytes. `==` also accepts different bytes that Unicode treats as the same text, but the issuer
  /// of the tokens may mean two different users.
  func hasSameBytes(as other: String) -> Bool { utf8.elementsEqual(other.utf8) }
}

extension Identity {
  /// Whether the token or certificate was issued before `time`. A token without `iat` is assumed to be older.
  func wasIssued(before time: WallTime) -> Bool {
    guard let issuedAt else { return isFromToken && application == nil }
    // Most tokens give `iat` in whole seconds. Assume the end of that second, so that a revocation never applies to a
    // token that was issued after it.
    let isWholeSecond = issuedAt.milliseconds % 1000 == 0
    return issuedAt.milliseconds < time.milliseconds - (isWholeSecond ? 999 : 0)
  }
}

/// A mistake in the access file or in the password file.
public struct AccessFileError: Error, Hashable, Sendable, CustomStringConvertible {
  public let line: Int
  public let problem: String
  public let hint: String

  init(_ line: Int, _ problem: String, hint: String = "") {
    self.line = line
    self.problem = problem
    self.hint = hint
  }

  public var description: String { "line \(line): \(problem)\(hint.isEmpty ? "" : "; \(hint)")" }
}
