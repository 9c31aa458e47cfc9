internal import COpenSSL

/// Why a certificate, a key or a connection cannot be used, as the end of a sentence for the operator.
public struct TLSError: Error, Hashable, Sendable, CustomStringConvertible {
  public let description: String
  public init(_ description: String) { self.description = description }

  /// OpenSSL's own explanation of its last error. It also empties the thread's queue of errors, which would otherwise
  /// confuse later calls.
  static func takeReason() -> String {
    let code = ERR_peek_last_error()
    ERR_clear_error()
    guard code != 0, let reason = ERR_reason_error_string(code) else { return "unknown error" }
    return String(cString: reason)
  }
}
