internal import COpenSSL
internal import Core

/// The server's side of a connection after the handshake: data, alerts and new keys. It replaces OpenSSL's connection, which keeps 14 KB.
final class RecordLayer {
  /// With TLS 1.3, the keys change after this many records, which is below the limit of AES-GCM (RFC 8446, section 5.5).
  static let recordsPerKey: UInt64 = 1 << 24
  /// The message KeyUpdate without its last byte, which says whether the receiver must change its own keys too.
  private static let keyUpdate: [UInt8] = [24, 0, 0, 1]

  private var protection = RecordProtection()
  /// The beginning of a record. It has no memory between records.
  private var incomplete = ByteBuffer()
  /// Small devices can ask for smaller records (RFC 6066, section 4).
  private var largestContent = TLSConnection.maximumPlainRecord
  /// How much of a KeyUpdate has arrived. It can be divided among records.
  private var keyUpdateBytes = 0
  /// Whether the keys change before the next data. Any number of requests therefore causes one answer.
  private var mustUpdateKeys = false
  private var canSend = true
  private var input = TLSConnection.Input.open

  /// Handles a line of OpenSSL's key log, "LABEL RANDOM SECRET", which is its interface for the secrets of TLS 1.3.
  func storeSecret(_ line: UnsafePointer<CChar>) {
    func has(_ label: String) -> Bool { strncmp(line, label, label.utf8.count) == 0 }
    guard let space = strrchr(line, Int32(UInt8(ascii: " "))) else { return }
    if has("CLIENT_TRAFFIC_SECRET_0 ") { protection.incoming.setSecret(hexadecimal: space + 1) }
    if has("SERVER_TRAFFIC_SECRET_0 ") { protection.outgoing.setSecret(hexadecimal: space + 1) }
  }

  /// Continues a connection whose handshake has just ended. `lastOutput` is what OpenSSL wrote in the last step: with TLS 1.3, the session tickets.
  func start(after connection: OpaquePointer, lastOutput: UnsafeRawBufferPointer) -> Bool {
    let code = Int32(SSL_SESSION_get_max_fragment_length(SSL_get_session(connection)))
    if (TLSEXT_max_fragment_length_512...TLSEXT_max_fragment_length_4096).contains(code) { largestContent = 256 << Int(code) }
    var (position, count) = (0, 0)
    while position < lastOutput.count {
      position += RecordProtection.size(of: UnsafeRawBufferPointer(rebasing: lastOutput[position...]))
      count += 1
    }
    return SSL_has_pending(connection) == 0 && protection.start(after: connection, ticketRecords: count)
  }

  // MARK: Receiving

  /// Decrypts all complete records. After the end of the input, or an error, it accepts nothing more.
  func receive(_ bytes: UnsafeRawBufferPointer, into target: UnsafeMutableRawPointer, _ records: TLSRecords) -> (count: Int, TLSConnection.Input) {
    var (rest, count) = (bytes, 0)
    do throws(TLSAlert) {
      while input == .open, let record = try nextRecord(&rest) {
        let (type, content) = try protection.open(record, into: target + count, records)
        incomplete.removeAll(keepingCapacity: false)
        guard type == .handshake || keyUpdateBytes == 0 else { throw .unexpectedMessage }
        switch type {
        case .data: count += content.count
        case .alert: try handleAlert(content)
        case .handshake: try handleKeyUpdate(content)
        }
      }
    } catch {
      finish(with: error, records)
      input = .failed(TLSError("the client has sent a record that is not valid: \(error)"))
    }
    return (count, input)
  }

  /// Removes the next record from `rest`. If it is incomplete, its beginning is kept.
  private func nextRecord(_ rest: inout UnsafeRawBufferPointer) throws(TLSAlert) -> UnsafeRawBufferPointer? {
    while true {
      let kept = UnsafeRawBufferPointer(start: incomplete.readPointer, count: incomplete.count)
      let size = RecordProtection.size(of: kept.isEmpty ? rest : kept)
      guard size <= TLSConnection.maximumRecord else { throw .recordOverflow }
      if kept.count == size { return kept }
      if rest.isEmpty { return nil }
      let part = UnsafeRawBufferPointer(rebasing: rest.prefix(size - kept.count))
      rest = UnsafeRawBufferPointer(rebasing: rest[part.count...])
      if part.count == size { return part }
      incomplete.append(part)
    }
  }

  private func handleAlert(_ alert: UnsafeRawBufferPointer) throws(TLSAlert) {
    guard alert.count == 2 else { throw .decodeError }
    switch TLSAlert(rawValue: alert[1]) {
    case .closeNotify: input = .ended
    case .userCanceled: break // closeNotify follows.
    default:
      canSend = false
      input = .failed(TLSError("the client has sent alert \(alert[1])"))
    }
  }

  /// KeyUpdate is the only handshake message that a client may send now (RFC 8446, section 4.6.3).
  private func handleKeyUpdate(_ content: UnsafeRawBufferPointer) throws(TLSAlert) {
    guard protection.isVersion13 else { throw .noRenegotiation }
    let missing = RecordLayer.keyUpdate[keyUpdateBytes...]
    guard let last = content.last, content.count <= missing.count + 1, zip(content, missing).allSatisfy(==) else { throw .unexpectedMessage }
    keyUpdateBytes += content.count
    guard content.count > missing.count else { return }
    keyUpdateBytes = 0
    guard last <= 1 else { throw .illegalParameter }
    guard protection.incoming.update(for: protection.suite) else { throw .internalError }
    if last == 1 { mustUpdateKeys = true }
  }

  // MARK: Sending

  func send(_ bytes: UnsafeRawBufferPointer, _ records: TLSRecords) -> Bool {
    for position in stride(from: 0, to: bytes.count, by: largestContent) where canSend {
      let content = UnsafeRawBufferPointer(rebasing: bytes[position...].prefix(largestContent))
      canSend = updateKeysIfDue(records) && protection.seal(.data, content, records)
    }
    return canSend
  }

  private func updateKeysIfDue(_ records: TLSRecords) -> Bool {
    guard protection.isVersion13, mustUpdateKeys || protection.outgoing.sequence >= RecordLayer.recordsPerKey else { return true }
    mustUpdateKeys = false
    return (RecordLayer.keyUpdate + [0]).withUnsafeBytes { protection.seal(.handshake, $0, records) }
      && protection.outgoing.update(for: protection.suite)
  }

  /// Sends the last record. If that fails, the client still sees the end of the connection.
  func finish(with alert: TLSAlert, _ records: TLSRecords) {
    if canSend { _ = alert.encoded.withUnsafeBytes { protection.seal(.alert, $0, records) } }
    canSend = false
    ERR_clear_error()
  }
}
