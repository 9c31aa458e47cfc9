/// The sources of authentication and authorization: the files of `--access`, `--password-file`, `--applications`,
/// `--jwt-secret-file` and `--jwt-keys`, and the application of `--access-url`. Keys can also come from a URL.
package struct AccessFiles: Sendable {
  package var rules: String?
  package var passwords: String?
  package var applications: String?
  package var tokenSecret: String?
  package var tokenKeys: [String] = []
  package var issuer: String?
  package var audience: String?
  /// The URL of the operator's application.
  package var application: String?
  /// The name of the application's session cookie.
  package var cookie: String?

  package init() {}

  package var all: [String] { [rules, passwords, applications, tokenSecret].compactMap(\.self) + tokenKeys }

  /// Whether access is controlled at all.
  package var isEmpty: Bool { all.isEmpty && application == nil }

  /// Whether clients can sign in with a password or a token.
  package var hasUsers: Bool {
    [passwords, applications, tokenSecret, application].contains { $0 != nil } || !tokenKeys.isEmpty
  }
}
