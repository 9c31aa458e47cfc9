public import Core

/// Credentials whose check takes too long for an event loop.
public enum CredentialCheck: Sendable {
  case password(PasswordCheck)
  /// Only the operator's application knows who the client is.
  case application(Credentials)
}

/// The result of a `CredentialCheck`.
public enum CredentialResult: Sendable {
  /// `validFor` is when the credentials must be checked again; nil: only when the client sends them again.
  case accepted(Identity, validFor: TimeSpan?)
  case refused(String)
  /// Nobody can tell at the moment whether the credentials are right.
  case unavailable(String)
}
