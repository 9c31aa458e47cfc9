internal import COpenSSL
internal import Core

/// Converts between plain bytes and single records, on the server's side of an established connection.
///
/// ```
///   TLS 1.3   23, 3, 3, length │                          encrypted: bytes, type, zeroes │ tag
///   TLS 1.2   type, 3, 3, length │ 8 bytes of the nonce, only with AES │ encrypted: bytes │ tag
/// ```
struct RecordProtection: ~Copyable {
  enum ContentType: UInt8 {
    case alert = 21
    case handshake = 22
    case data = 23
  }

  static let headerSize = 5
  /// The version that the headers of both protocol versions contain.
  private static let version: UInt16 = 0x0303

  var incoming = TrafficKeys()
  var outgoing = TrafficKeys()
  private(set) var suite = CipherSuite.aes128
  private(set) var isVersion13 = true

  private var explicitNonceSize: Int { isVersion13 || suite == .chaCha20 ? 0 : 8 }

  /// Derives the keys of a connection whose handshake has just ended. With TLS 1.3, both secrets must be set, and OpenSSL has already used the
  /// keys for `ticketRecords` records.
  mutating func start(after connection: OpaquePointer, ticketRecords: Int) -> Bool {
    guard let agreed = CipherSuite(of: connection) else { return false }
    suite = agreed
    isVersion13 = SSL_version(connection) == TLS1_3_VERSION
    // In TLS 1.2, the message Finished is the first record of each side.
    incoming.sequence = isVersion13 ? 0 : 1
    outgoing.sequence = isVersion13 ? UInt64(ticketRecords) : 1
    if isVersion13 { return incoming.derive(for: suite) ? outgoing.derive(for: suite) : false }
    let vectorSize = TrafficKeys.nonceSize - explicitNonceSize
    var block = [UInt8](repeating: 0, count: 2 * (suite.keySize + vectorSize))
    defer { OPENSSL_cleanse(&block, block.count) }
    guard tidings_tls12_key_block(connection, suite.digest, &block, block.count) == 1 else { return false }
    incoming.copy(side: 0, of: block, keySize: suite.keySize, vectorSize: vectorSize)
    outgoing.copy(side: 1, of: block, keySize: suite.keySize, vectorSize: vectorSize)
    return true
  }

  /// The size of the record that `bytes` begin with, or that of its header while the header is incomplete.
  static func size(of bytes: UnsafeRawBufferPointer) -> Int { headerSize + (bytes.count < headerSize ? 0 : Int(bytes[3]) << 8 | Int(bytes[4])) }

  /// Appends one record to the output.
  mutating func seal(_ type: ContentType, _ bytes: UnsafeRawBufferPointer, _ records: TLSRecords) -> Bool {
    let count = bytes.count + (isVersion13 ? 1 : 0)
    let length = explicitNonceSize + count + RecordCipher.tagSize
    let record = records.output.reserve(Self.headerSize + length)
    let text = record + Self.headerSize + explicitNonceSize
    record.storeBytes(of: (isVersion13 ? .data : type).rawValue, as: UInt8.self)
    record.storeBytes(of: Self.version, toByteOffset: 1, as: UInt16.self)
    record.storeBytes(of: UInt16(length).bigEndian, toByteOffset: 3, as: UInt16.self)
    if explicitNonceSize > 0 { record.storeBytes(of: outgoing.sequence.bigEndian, toByteOffset: Self.headerSize, as: UInt64.self) }
    UnsafeMutableRawBufferPointer(start: text, count: count).copyMemory(from: bytes)
    if isVersion13 { text.storeBytes(of: type.rawValue, toByteOffset: bytes.count, as: UInt8.self) }
    let (cipher, key) = (records.cipher(suite), outgoing.key)
    outgoing.writeNonce(to: cipher.nonce)
    guard withAuthenticatedHeader(of: record, count, outgoing.sequence, { cipher.seal(text, count: count, key: key, header: $0) }) else {
      return false
    }
    outgoing.sequence += 1
    records.output.advance(Self.headerSize + length)
    return true
  }

  /// Decrypts one complete record into `target`, which has at least the size of the record.
  mutating func open(
    _ record: UnsafeRawBufferPointer, into target: UnsafeMutableRawPointer, _ records: TLSRecords
  ) throws(TLSAlert) -> (ContentType, UnsafeRawBufferPointer) {
    let count = record.count - Self.headerSize - explicitNonceSize - RecordCipher.tagSize
    guard count >= 0, let start = record.baseAddress else { throw .badRecordMAC }
    let text = start + Self.headerSize + explicitNonceSize
    let (cipher, key) = (records.cipher(suite), incoming.key)
    incoming.writeNonce(to: cipher.nonce)
    UnsafeMutableRawPointer(cipher.nonce + TrafficKeys.nonceSize - explicitNonceSize)
      .copyMemory(from: start + Self.headerSize, byteCount: explicitNonceSize)
    guard withAuthenticatedHeader(of: start, count, incoming.sequence, { cipher.open(text, count: count, into: target, key: key, header: $0) })
    else { throw .badRecordMAC }
    incoming.sequence += 1
    guard count <= TLSConnection.maximumPlainRecord + (isVersion13 ? 1 : 0) else { throw .recordOverflow }
    var content = UnsafeRawBufferPointer(start: target, count: count)
    var type = record[0]
    if isVersion13 {
      guard type == ContentType.data.rawValue, let end = content.lastIndex(where: { $0 != 0 }) else { throw .unexpectedMessage }
      type = content[end]
      content = UnsafeRawBufferPointer(rebasing: content[..<end])
    }
    guard let known = ContentType(rawValue: type) else { throw .unexpectedMessage }
    return (known, content)
  }

  /// Passes on what the tag protects besides the content (RFC 8446, section 5.2; RFC 5246, section 6.2.3.3).
  private func withAuthenticatedHeader(
    of record: UnsafeRawPointer, _ count: Int, _ sequence: UInt64, _ body: (UnsafeRawBufferPointer) -> Bool
  ) -> Bool {
    if isVersion13 { return body(UnsafeRawBufferPointer(start: record, count: Self.headerSize)) }
    return withUnsafeTemporaryAllocation(byteCount: 8 + Self.headerSize, alignment: 8) { header in
      header.storeBytes(of: sequence.bigEndian, as: UInt64.self)
      header[8..<11].copyBytes(from: UnsafeRawBufferPointer(start: record, count: 3))
      header.storeBytes(of: UInt16(count).bigEndian, toByteOffset: 11, as: UInt16.self)
      return body(UnsafeRawBufferPointer(header))
    }
  }
}

/// The alerts of an established connection (RFC 8446, section 6).
enum TLSAlert: UInt8, Error {
  case closeNotify = 0
  case unexpectedMessage = 10
  case badRecordMAC = 20
  case recordOverflow = 22
  case illegalParameter = 47
  case decodeError = 50
  case internalError = 80
  case userCanceled = 90
  case noRenegotiation = 100

  /// The level, warning or fatal, and the description.
  var encoded: [UInt8] { [self == .closeNotify || self == .noRenegotiation ? 1 : 2, rawValue] }
}
