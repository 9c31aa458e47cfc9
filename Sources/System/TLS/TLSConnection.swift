internal import COpenSSL
internal import Core

/// One encrypted connection. Encrypted bytes go in and come out through `TLSRecords`; it has no socket.
///
/// ```
///   socket ─ encrypted ─▶ receive ─▶ plain bytes
///   socket ◀─ records.output ◀─ send ◀─ plain bytes
/// ```
///
/// After each call, send `records.output`: every call can produce some.
public final class TLSConnection {
  /// How a call to `receive` ended.
  public enum Input: Equatable, Sendable {
    /// The connection goes on.
    case open
    /// The peer sends nothing more.
    case ended
    case failed(TLSError)
  }

  /// The longest record, with its header and the code that protects it (RFC 8446, section 5.2). An incomplete record is
  /// kept. So a call can return this many bytes more than it was given.
  public static let maximumRecord = 5 + 16384 + 256
  /// The most plain bytes in one record.
  static let maximumPlainRecord = 16384
  /// With TLS 1.3, the keys change after this many records, which is below the limit of AES-GCM (RFC 8446, section
  /// 5.5). OpenSSL does not count.
  static let recordsPerKey = 1 << 24

  private var records: TLSRecords
  /// Keeps the context alive, which OpenSSL's functions use.
  private let context: AnyObject
  /// OpenSSL's connection, an `SSL`.
  let handle: OpaquePointer
  var recordsWithThisKey = 0
  /// OpenSSL's number for the error that has ended the connection.
  private(set) var failureReason: Int32?
  public private(set) var isEstablished = false
  /// Whether the client has resumed an earlier session. Only servers know it.
  public private(set) var isResumed = false
  /// How the client has identified itself; nil if it has sent no certificate.
  public private(set) var clientCertificate: ClientCertificate?
  /// The protocol that both sides have agreed on (ALPN); nil if the client has named none. Only servers know it.
  public private(set) var applicationProtocol: String?

  /// Takes over a new connection of OpenSSL.
  init(_ handle: OpaquePointer, context: AnyObject, _ records: TLSRecords) {
    self.handle = handle
    self.context = context
    self.records = records
    use(records)
  }

  /// The server's side of a new connection.
  public convenience init(_ context: TLSServerContext, _ records: TLSRecords) {
    self.init(context.makeConnection(), context: context, records)
  }

  deinit { SSL_free(handle) }

  /// Continues with the buffers of another event loop. Between two calls, the old ones hold nothing of this connection.
  public func use(_ records: TLSRecords) {
    self.records = records
    let bio = records.makeBIO()
    SSL_set_bio(handle, bio, bio)
  }

  /// Begins the handshake as the client.
  func sendHello() {
    SSL_set_connect_state(handle)
    SSL_do_handshake(handle)
    ERR_clear_error()
  }

  /// Decrypts `bytes` into `target`, which needs `maximumRecord` bytes more than `bytes`, and returns the number of
  /// plain bytes.
  public func receive(_ bytes: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer) -> (
    count: Int, Input
  ) {
    precondition(target.count >= bytes.count + TLSConnection.maximumRecord, "there is no space for the decrypted bytes")
    guard failureReason == nil else { return (0, .failed(TLSError("the connection has failed before"))) }
    // OpenSSL would take an error that other code has left on this thread for one of this connection.
    ERR_clear_error()
    return records.offer(bytes) {
      if !isEstablished {
        let result = SSL_do_handshake(handle)
        guard result == 1 else { return (0, input(after: result)) }
        finishHandshake()
      }
      var count = 0
      while true {
        let read = SSL_read(handle, target.baseAddress.unsafelyUnwrapped + count, Int32(clamping: target.count - count))
        guard read > 0 else { return (count, input(after: read)) }
        count += Int(read)
        // Another call would only allocate a buffer and find nothing.
        if records.input.isEmpty, SSL_has_pending(handle) == 0 { return (count, .open) }
      }
    }
  }

  private func finishHandshake() {
    isEstablished = true
    guard SSL_is_server(handle) == 1 else { return }
    isResumed = SSL_session_reused(handle) == 1
    var name: UnsafePointer<UInt8>?
    var length: UInt32 = 0
    SSL_get0_alpn_selected(handle, &name, &length)
    if length > 0 {
      applicationProtocol = String(decoding: UnsafeBufferPointer(start: name, count: Int(length)), as: UTF8.self)
    }
    if SSL_get_verify_result(handle) == X509_V_OK {
      clientCertificate = SSL_get0_peer_certificate(handle).map(ClientCertificate.init)
    }
  }

  private func input(after result: Int32) -> Input {
    switch SSL_get_error(handle, result) {
    case SSL_ERROR_WANT_READ: .open
    case SSL_ERROR_ZERO_RETURN: .ended
    default: .failed(fail())
    }
  }

  /// Encrypts `bytes` and appends the result to `records.output`. Returns false if the connection is not established or
  /// has ended.
  public func send(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard isEstablished, failureReason == nil else { return false }
    for position in stride(from: 0, to: bytes.count, by: TLSConnection.maximumPlainRecord) {
      if recordsWithThisKey >= TLSConnection.recordsPerKey, SSL_version(handle) == TLS1_3_VERSION {
        guard SSL_key_update(handle, SSL_KEY_UPDATE_NOT_REQUESTED) == 1 else { return failToSend() }
        recordsWithThisKey = 0
      }
      let count = Int32(min(bytes.count - position, TLSConnection.maximumPlainRecord))
      guard SSL_write(handle, bytes.baseAddress.unsafelyUnwrapped + position, count) == count else {
        return failToSend()
      }
      recordsWithThisKey += 1
    }
    return true
  }

  /// Tells the peer that nothing more follows.
  public func finish() {
    guard isEstablished, failureReason == nil, SSL_get_shutdown(handle) & SSL_SENT_SHUTDOWN == 0 else { return }
    SSL_shutdown(handle)
    ERR_clear_error()
  }

  /// The common names in the peer's certificate, if the handshake has failed because of it. Anybody can have written
  /// them.
  public var refusedCertificate: (subject: String, issuer: String)? {
    guard failureReason == SSL_R_CERTIFICATE_VERIFY_FAILED, let chain = SSL_get0_verified_chain(handle),
      let certificate = OpaquePointer(OPENSSL_sk_value(chain, 0))
    else { return nil }
    return (
      ClientCertificate.commonName(X509_get_subject_name(certificate)) ?? "",
      ClientCertificate.commonName(X509_get_issuer_name(certificate)) ?? ""
    )
  }

  private func failToSend() -> Bool {
    _ = fail()
    return false
  }

  private func fail() -> TLSError {
    failureReason = ERR_GET_REASON(ERR_peek_last_error())
    let reason = TLSError.takeReason()
    guard failureReason == SSL_R_CERTIFICATE_VERIFY_FAILED,
      let text = X509_verify_cert_error_string(SSL_get_verify_result(handle))
    else {
      return TLSError(reason)
    }
    let owner = SSL_is_server(handle) == 1 ? "client" : "server"
    return TLSError("the \(owner)'s certificate is not valid: \(String(cString: text))")
  }
}
