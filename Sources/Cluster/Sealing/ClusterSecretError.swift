/// Why the content of a cluster secret file is not valid. Each line of the file is one secret.
public enum ClusterSecretError: Error, Hashable, Sendable, CustomStringConvertible {
  /// There is no line with a secret.
  case empty
  case tooShort(line: Int, bytes: Int)
  case tooLong(line: Int, bytes: Int)
  /// There are more secrets than allowed. `line` is the first one above the limit.
  case tooMany(line: Int)
  /// The line contains a control character. The file is probably binary or has another encoding.
  case controlCharacter(line: Int)
  case duplicate(line: Int, first: Int)
  /// Two secrets have the same key identifier by chance, with a probability of 1 in 4 billion.
  case sameKeyID(line: Int, first: Int)

  private static let creationHint = "create one with 'openssl rand -base64 32'"

  /// Describes the problem, its line and the solution. Never contains the secret.
  public var description: String {
    switch self {
    case .empty:
      "the file contains no secret; write it on a line of its own; \(ClusterSecretError.creationHint)"
    case .tooShort(let line, let bytes):
      "line \(line): a secret of \(bytes) bytes is too easy to guess; the minimum is \(ClusterSecret.minimumLength) bytes; \(ClusterSecretError.creationHint)"
    case .tooLong(let line, let bytes):
      "line \(line): a secret of \(bytes) bytes is too long; the maximum is \(ClusterSecret.maximumLength) bytes; \(ClusterSecretError.creationHint)"
    case .tooMany(let line):
      "line \(line): there are more than \(ClusterSecret.maximumSecrets) secrets; remove old secrets that are no longer first in any node's file"
    case .controlCharacter(let line):
      "line \(line): the secret contains a control character, but must be text; \(ClusterSecretError.creationHint)"
    case .duplicate(let line, let first):
      "line \(line): this is the same secret as on line \(first); remove one of them"
    case .sameKeyID(let line, let first):
      "line \(line): this secret has the same key id as the one on line \(first) by chance; replace it; \(ClusterSecretError.creationHint)"
    }
  }
}
