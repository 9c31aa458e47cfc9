internal import COpenSSL
internal import Core
public import Sealing

/// What an encrypted listener needs: its certificates, its protocol, and the keys of its session tickets. It never
/// changes, so all event loops can use it. After a change of the certificates, new connections get a new context.
public final class TLSServerContext: @unchecked Sendable {
  private struct Identity {
    let certificate: TLSCertificate
    /// OpenSSL's context, an `SSL_CTX`.
    let settings: OpaquePointer
  }

  private var identities: [Identity] = []
  /// The protocol names with their lengths, as clients list them in ALPN (RFC 7301). The first is preferred.
  private let applicationProtocols: [[UInt8]]
  private let tickets: SessionTicketSecret

  /// A client gets the first certificate that is valid for the server name it asks for, or else the first one.
  public init(
    _ certificates: [TLSCertificate], applicationProtocols names: [String], clientAuthorities: ClientAuthorities? = nil,
    tickets: SessionTicketSecret
  ) throws(TLSError) {
    precondition(!certificates.isEmpty, "a TLS listener needs a certificate")
    applicationProtocols = names.map { [UInt8($0.utf8.count)] + $0.utf8 }
    self.tickets = tickets
    for certificate in certificates {
      identities.append(Identity(certificate: certificate, settings: try makeSettings(certificate, clientAuthorities)))
    }
  }

  deinit { for identity in identities { SSL_CTX_free(identity.settings) } }

  /// A new connection of OpenSSL, an `SSL`.
  func makeConnection() -> OpaquePointer {
    guard let connection = SSL_new(identities[0].settings) else {
      preconditionFailure("OpenSSL has no memory for a connection")
    }
    SSL_set_accept_state(connection)
    return connection
  }

  private func makeSettings(_ certificate: TLSCertificate, _ clientAuthorities: ClientAuthorities?) throws(TLSError)
    -> OpaquePointer
  {
    guard let settings = SSL_CTX_new(TLS_server_method()) else { throw TLSError(TLSError.takeReason()) }
    TLSSettings.applyCommon(to: settings)
    SSL_CTX_set_options(settings, tidings_ssl_server_options)
    guard certificate.apply(to: settings), clientAuthorities?.apply(to: settings) ?? true else {
      SSL_CTX_free(settings)
      throw TLSError("the certificate cannot be used: \(TLSError.takeReason())")
    }
    let context = Unmanaged.passUnretained(self).toOpaque()
    SSL_CTX_set_ex_data(settings, 0, context)
    // Sessions are in the clients' tickets, so the node stores none.
    tidings_ssl_ctx_set_session_cache_mode(settings, Int(SSL_SESS_CACHE_OFF))
    tidings_ssl_ctx_set_server_name_callback(settings, { TLSServerContext.of($2).chooseCertificate($0) }, context)
    SSL_CTX_set_alpn_select_cb(settings, { TLSServerContext.of($5).chooseProtocol($1, $2, $3, $4) }, context)
    SSL_CTX_set_tlsext_ticket_key_evp_cb(settings) { connection, name, vector, cipher, code, isNew in
      let context = SSL_CTX_get_ex_data(SSL_get_SSL_CTX(connection), 0)
      // A ticket of TLS 1.2 crosses the network unencrypted, and contains the keys of its connection. With the cluster
      // secret, somebody could decrypt recorded traffic at any later time.
      guard SSL_version(connection) == TLS1_3_VERSION else { return TicketResult.unknown }
      return TLSServerContext.of(context).prepareTicket(name, vector, cipher, code, isNew: isNew == 1)
    }
    return settings
  }

  private static func of(_ context: UnsafeMutableRawPointer?) -> TLSServerContext {
    guard let context else { preconditionFailure("OpenSSL has lost the context of a listener") }
    return Unmanaged<TLSServerContext>.fromOpaque(context).takeUnretainedValue()
  }

  private func chooseCertificate(_ connection: OpaquePointer?) -> Int32 {
    guard let name = SSL_get_servername(connection, TLSEXT_NAMETYPE_host_name) else { return SSL_TLSEXT_ERR_NOACK }
    guard let identity = identities.first(where: { $0.certificate.isValid(for: name) }) else {
      return SSL_TLSEXT_ERR_NOACK
    }
    SSL_set_SSL_CTX(connection, identity.settings)
    return SSL_TLSEXT_ERR_OK
  }

  /// Refuses a client that names only other protocols: its bytes were meant for another kind of server.
  private func chooseProtocol(
    _ chosen: UnsafeMutablePointer<UnsafePointer<UInt8>?>?, _ length: UnsafeMutablePointer<UInt8>?,
    _ offered: UnsafePointer<UInt8>?, _ count: UInt32
  ) -> Int32 {
    guard let offered else { return SSL_TLSEXT_ERR_ALERT_FATAL }
    for name in applicationProtocols {
      var position = 0
      while position < Int(count) {
        let end = position + 1 + Int(offered[position])
        guard end <= Int(count) else { break }
        if name.elementsEqual(UnsafeBufferPointer(start: offered + position, count: end - position)) {
          chosen?.pointee = offered + position + 1
          length?.pointee = offered[position]
          return SSL_TLSEXT_ERR_OK
        }
        position = end
      }
    }
    return SSL_TLSEXT_ERR_ALERT_FATAL
  }

  // MARK: Session tickets

  private enum TicketResult {
    static let failed: Int32 = -1
    /// The client gets no ticket, or cannot resume its session and makes a full handshake instead.
    static let unknown: Int32 = 0
    static let usable: Int32 = 1
    /// The session is resumed, and the client gets a new ticket.
    static let renewed: Int32 = 2
  }

  /// Prepares the encryption of a new ticket, or the decryption of one that a client has sent. `name` and `vector`
  /// begin the ticket.
  private func prepareTicket(
    _ name: UnsafeMutablePointer<UInt8>?, _ vector: UnsafeMutablePointer<UInt8>?, _ cipher: OpaquePointer?,
    _ code: OpaquePointer?, isNew: Bool
  ) -> Int32 {
    guard let name, let vector else { return TicketResult.failed }
    let period = SessionTicketSecret.period(at: TLSSettings.time)
    if isNew {
      let key = tickets.key(forPeriod: period)
      key.name.bytes.withUnsafeBytes {
        UnsafeMutableRawPointer(name).copyMemory(from: $0.baseAddress!, byteCount: SessionTicketKey.nameLength)
      }
      guard RAND_bytes(vector, EVP_CIPHER_get_iv_length(EVP_aes_256_cbc())) == 1 else { return TicketResult.failed }
      return start(key, vector, cipher, code, encrypts: true) ? TicketResult.usable : TicketResult.failed
    }
    // The clocks of two nodes can differ, so the next period counts too.
    for candidate in [period, period &- 1, period + 1] {
      let key = tickets.key(forPeriod: candidate)
      let isSame = key.name.bytes.withUnsafeBytes {
        CRYPTO_memcmp($0.baseAddress, name, SessionTicketKey.nameLength) == 0
      }
      guard isSame else { continue }
      guard start(key, vector, cipher, code, encrypts: false) else { return TicketResult.failed }
      // A client uses each ticket once (RFC 8446, appendix C.4). Without a new one, only every other connection would
      // resume.
      return TicketResult.renewed
    }
    return TicketResult.unknown
  }

  private func start(
    _ key: SessionTicketKey, _ vector: UnsafeMutablePointer<UInt8>, _ cipher: OpaquePointer?, _ code: OpaquePointer?,
    encrypts: Bool
  ) -> Bool {
    let hasCipher = key.cipherKey.bytes.withUnsafeBytes { bytes in
      EVP_CipherInit_ex(
        cipher, EVP_aes_256_cbc(), nil, bytes.baseAddress?.assumingMemoryBound(to: UInt8.self), vector, encrypts ? 1 : 0
      ) == 1
    }
    return hasCipher
      && key.authenticationKey.bytes.withUnsafeBytes { tidings_mac_ctx_set_key(code, $0.baseAddress, $0.count) == 1 }
  }
}

/// Settings of both sides.
enum TLSSettings {
  static func applyCommon(to settings: OpaquePointer) {
    precondition(tidings_ssl_ctx_set_minimum_version(settings, TLS1_2_VERSION) == 1, "OpenSSL does not support TLS 1.2")
    // Without a forward-secret key exchange, a stolen private key would reveal recorded traffic.
    precondition(
      SSL_CTX_set_cipher_list(settings, "ECDHE+AESGCM:ECDHE+CHACHA20") == 1,
      "OpenSSL does not support the required ciphers")
    let suites = "TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256"
    precondition(SSL_CTX_set_ciphersuites(settings, suites) == 1, "OpenSSL does not support the required ciphers")
    // X25519 is the fastest.
    precondition(
      tidings_ssl_ctx_set_groups(settings, "X25519:P-256:P-384") == 1,
      "OpenSSL does not support the required key exchanges")
    // An idle connection has no buffers. The bytes of a repeated write can be at another address.
    tidings_ssl_ctx_set_mode(settings, Int(SSL_MODE_RELEASE_BUFFERS) | Int(SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER))
  }

  static var time: WallTime {
    var seconds = time_t()
    COpenSSL.time(&seconds)
    return WallTime(milliseconds: Int64(seconds) * 1000)
  }
}
