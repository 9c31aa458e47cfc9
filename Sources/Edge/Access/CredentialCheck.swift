public import Core

/// Credentials whose check takes too long for an event loop.
public enum CredentialCheck: Sendable {
  case password(PasswordCheck)
  /// Only the operator's application knows who the client is.
  case application(Credentials)
}

/// The result of a `CredentialCheck`.
public enum CredentialResult: Sendable {
  /// After `validFor`, the credentials must be checked again. If it is nil, they are checked only when the client sends
  /// them again.
  case accepted(Identity, validFor: TimeSpan?)
  case refused(String)
  /// The credentials cannot be checked at the moment, for example because the application does not answer.
  case unavailable(String)
}
