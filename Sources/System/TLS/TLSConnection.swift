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

  /// The longest record, with its header and the code that protects it (RFC 8446, section 5.2). An incomplete record is kept. So a call
  /// can return this many bytes more than it was given.
  public static let maximumRecord = 5 + 16384 + 256
  /// The most plain bytes in one record.
  static let maximumPlainRecord = 16384

  private let records: TLSRecords
  /// Keeps the context alive, which OpenSSL's functions use.
  private let context: AnyObject
  /// OpenSSL's connection. A server needs it only for the handshake.
  private(set) var connection: OpaquePointer?
  /// Continues after the handshake; nil for a client.
  private var layer: RecordLayer?
  public private(set) var isEstablished = false
  /// Whether the client has resumed an earlier session. Only servers know it.
  public private(set) var isResumed = false
  /// How the client has identified itself; nil if it has sent no certificate.
  public private(set) var clientCertificate: ClientCertificate?
  /// The protocol that both sides have agreed on (ALPN); nil if the client has named none. Only servers know it.
  public private(set) var applicationProtocol: String?

  /// The server's side of a new connection.
  public init(_ context: TLSServerContext, _ records: TLSRecords) {
    self.context = context
    self.records = records
    let layer = RecordLayer()
    self.layer = layer
    connection = context.makeConnection(for: layer)
    attachRecords()
  }

  /// The client's side of a new connection. The first bytes for the server are in `records.output`.
  public init(_ context: TLSClientContext, to server: String, _ records: TLSRecords) {
    self.context = context
    self.records = records
    connection = context.makeConnection(to: server)
    attachRecords()
    // OpenSSL then takes a whole record at once instead of its header first.
    SSL_set_read_ahead(connection, 1)
    SSL_do_handshake(connection)
    ERR_clear_error()
  }

  deinit { SSL_free(connection) }

  private func attachRecords() {
    let bio = records.makeBIO()
    SSL_set_bio(connection, bio, bio)
  }

  /// Decrypts `bytes` into `target`, which needs `maximumRecord` bytes more than `bytes`, and returns the number of plain bytes.
  public func receive(_ bytes: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer) -> (count: Int, Input) {
    precondition(target.count >= bytes.count + TLSConnection.maximumRecord, "there is no space for the decrypted bytes")
    if let layer {
      let (rest, input) = continueHandshake(bytes, layer)
      return isEstablished ? layer.receive(rest, into: target.baseAddress.unsafelyUnwrapped, records) : (0, input)
    }
    return records.offer(bytes) {
      var count = 0
      while true {
        let read = SSL_read(connection, target.baseAddress.unsafelyUnwrapped + count, Int32(clamping: target.count - count))
        if read > 0 {
          count += Int(read)
          continue
        }
        if !isEstablished { isEstablished = SSL_is_init_finished(connection) == 1 }
        return (count, input(after: read))
      }
    }
  }

  /// Passes bytes to the server's handshake, and returns those that follow it.
  private func continueHandshake(_ bytes: UnsafeRawBufferPointer, _ layer: RecordLayer) -> (rest: UnsafeRawBufferPointer, Input) {
    if isEstablished { return (bytes, .open) }
    guard let connection else { return (bytes, .ended) }
    let start = records.output.count
    let (result, rest) = records.offer(bytes) { (SSL_do_handshake(connection), records.input) }
    guard result == 1 else { return (rest, input(after: result)) }
    defer { SSL_free(self.connection.take()) }
    isEstablished = records.output.withUnsafeBytes { layer.start(after: connection, lastOutput: UnsafeRawBufferPointer(rebasing: $0[start...])) }
    guard isEstablished else { return (rest, .failed(failure())) }
    isResumed = SSL_session_reused(connection) == 1
    var name: UnsafePointer<UInt8>?
    var length: UInt32 = 0
    SSL_get0_alpn_selected(connection, &name, &length)
    if length > 0 { applicationProtocol = String(decoding: UnsafeBufferPointer(start: name, count: Int(length)), as: UTF8.self) }
    if SSL_get_verify_result(connection) == X509_V_OK { clientCertificate = SSL_get0_peer_certificate(connection).map(ClientCertificate.init) }
    return (rest, .open)
  }

  private func input(after result: Int32) -> Input {
    switch SSL_get_error(connection, result) {
    case SSL_ERROR_WANT_READ: .open
    case SSL_ERROR_ZERO_RETURN: .ended
    default: .failed(failure())
    }
  }

  /// Encrypts `bytes` and appends the result to `records.output`. The connection must be established.
  public func send(_ bytes: UnsafeRawBufferPointer) -> Bool {
    if let layer { return isEstablished && layer.send(bytes, records) }
    var position = 0
    while position < bytes.count {
      let count = min(bytes.count - position, TLSConnection.maximumPlainRecord)
      guard SSL_write(connection, bytes.baseAddress.unsafelyUnwrapped + position, Int32(count)) == Int32(count) else {
        ERR_clear_error()
        return false
      }
      position += count
    }
    return true
  }

  /// Tells the peer that nothing more follows.
  public func finish() {
    guard isEstablished else { return }
    if let layer { return layer.finish(with: .closeNotify, records) }
    SSL_shutdown(connection)
    ERR_clear_error()
  }

  private func failure() -> TLSError {
    let verification = SSL_get_verify_result(connection)
    let reason = TLSError.takeReason()
    guard verification != X509_V_OK, let text = X509_verify_cert_error_string(verification) else { return TLSError(reason) }
    let owner = SSL_is_server(connection) == 1 ? "client" : "server"
    return TLSError("the \(owner)'s certificate is not valid: \(String(cString: text))")
  }
}
