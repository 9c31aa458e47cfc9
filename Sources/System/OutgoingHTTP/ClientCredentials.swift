internal import Core

/// The credentials with which a command authenticates.
public enum ClientCredentials: Sendable, Equatable {
  case token(String)
  case password(user: String, password: String)
  /// For an S3-compatible store.
  case s3(key: String, secret: String, region: String)

  /// The value of the header `Authorization`; nil if libcurl signs the request.
  var headerValue: String? {
    switch self {
    case .s3: return nil
    case .token(let token): return "Bearer \(token)"
    case .password(let user, let password):
      var encoded = ByteBuffer()
      Base64.append(encoded: Bytes("\(user):\(password)").bytes, into: &encoded)
      return "Basic \(encoded.freeze().text)"
    }
  }
}
