internal import COpenSSL
internal import Gossip
public import Sealing

/// How the nodes of a cluster authenticate each other with TLS 1.3: with a pre-shared key from the cluster secret, or
/// with certificates. It serves both sides of a connection, and never changes.
///
/// Both prove membership, not identity: nodes find each other by addresses that change, so the names in a certificate
/// are not checked. With a pre-shared key, the key exchange still gives forward secrecy.
public final class TLSLinkContext: @unchecked Sendable {
  /// The only cipher, because a pre-shared key belongs to one hash function.
  static let cipher = (name: "TLS_AES_256_GCM_SHA384", number: [UInt8]([0x13, 0x02]))

  /// OpenSSL's context, an `SSL_CTX`.
  let settings: OpaquePointer
  /// nil if the nodes use certificates.
  let secret: ClusterSecret?

  public init(_ secret: ClusterSecret) {
    self.secret = secret
    settings = TLSLinkContext.makeSettings()
    // A server can ignore the key and send a certificate. No authority is trusted, so the handshake then fails.
    SSL_CTX_set_verify(settings, SSL_VERIFY_PEER, nil)
    SSL_CTX_set_psk_use_session_callback(settings) { connection, _, name, length, session in
      TLSLinkConnection.of(connection).offerKey(name, length, session)
    }
    SSL_CTX_set_psk_find_session_callback(settings) { connection, name, length, session in
      TLSLinkConnection.of(connection).findKey(UnsafeBufferPointer(start: name, count: length), session)
    }
  }

  /// Both sides must have a certificate of `authorities`. Its names are not checked, because nodes reach each other by
  /// changing addresses.
  public init(_ certificate: TLSCertificate, authorities: ClientAuthorities) throws(TLSError) {
    secret = nil
    settings = TLSLinkContext.makeSettings()
    guard certificate.apply(to: settings), authorities.apply(to: settings) else {
      throw TLSError("the certificate cannot be used: \(TLSError.takeReason())")
    }
    SSL_CTX_set_verify(settings, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nil)
    // Every node is a server. So a device whose client certificate has the same authority cannot join the cluster.
    SSL_CTX_set_purpose(settings, X509_PURPOSE_SSL_SERVER)
  }

  deinit { SSL_CTX_free(settings) }

  private static func makeSettings() -> OpaquePointer {
    guard let settings = SSL_CTX_new(TLS_method()) else { preconditionFailure("OpenSSL has no memory for a context") }
    TLSSettings.applyCommon(to: settings)
    precondition(
      tidings_ssl_ctx_set_minimum_version(settings, TLS1_3_VERSION) == 1
        && SSL_CTX_set_ciphersuites(settings, cipher.name) == 1, "OpenSSL does not support TLS 1.3")
    // Every connection authenticates itself and makes a new key exchange, whatever the system's configuration of
    // OpenSSL says.
    SSL_CTX_clear_options(settings, tidings_ssl_key_without_exchange)
    SSL_CTX_set_num_tickets(settings, 0)
    tidings_ssl_ctx_set_session_cache_mode(settings, Int(SSL_SESS_CACHE_OFF))
    // A listener for clients refuses this name, even if it has the same certificate.
    let name = [UInt8]("\u{c}tidings-link".utf8)
    precondition(
      SSL_CTX_set_alpn_protos(settings, name, UInt32(name.count)) == 0, "OpenSSL has no memory for a context")
    return settings
  }
}

/// A TLS connection between two nodes. It provides the pre-shared key, and explains failures in terms of the nodes'
/// options.
public final class TLSLinkConnection {
  /// The name of a pre-shared key, which is sent unencrypted, is this text and the key's identifier.
  private static let keyPrefix = "tidings-link-"

  public let connection: TLSConnection
  /// With certificates, the connecting side learns only after its handshake whether it was accepted. Data shows that it
  /// was.
  public private(set) var hasReceivedData = false
  private let context: TLSLinkContext
  private let isAccepted: Bool
  /// The identifier of the key that the connecting node uses.
  private var keyID: String?
  /// OpenSSL copies the name only after `offerKey` has returned.
  private let offeredName = UnsafeMutableBufferPointer<UInt8>.allocate(
    capacity: TLSLinkConnection.keyPrefix.utf8.count + 8)

  /// For the connecting side, the first bytes for the peer are in `records.output`.
  public init(_ context: TLSLinkContext, isAccepted: Bool, _ records: TLSRecords) {
    guard let handle = SSL_new(context.settings) else { preconditionFailure("OpenSSL has no memory for a connection") }
    self.context = context
    self.isAccepted = isAccepted
    connection = TLSConnection(handle, context: context, records)
    SSL_set_ex_data(handle, 0, Unmanaged.passUnretained(self).toOpaque())
    if isAccepted { SSL_set_accept_state(handle) } else { connection.sendHello() }
    // The key authenticates the connecting side, so it needs no certificate.
    if isAccepted, context.secret != nil { SSL_set_verify(handle, SSL_VERIFY_NONE, nil) }
  }

  deinit { offeredName.deallocate() }

  /// Like `TLSConnection.receive`.
  public func receive(_ bytes: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer) -> (
    count: Int, TLSConnection.Input
  ) {
    let (count, input) = connection.receive(bytes, into: target)
    if count > 0 { hasReceivedData = true }
    guard case .failed(let error) = input else { return (count, input) }
    return (
      count,
      .failed(
        TLSError(hasReceivedData ? "data was changed, repeated or lost in transit (\(error))" : explainRefusal(error)))
    )
  }

  // MARK: Pre-shared keys

  fileprivate static func of(_ handle: OpaquePointer?) -> TLSLinkConnection {
    Unmanaged<TLSLinkConnection>.fromOpaque(SSL_get_ex_data(handle, 0)).takeUnretainedValue()
  }

  fileprivate func offerKey(
    _ name: UnsafeMutablePointer<UnsafePointer<UInt8>?>?, _ length: UnsafeMutablePointer<Int>?,
    _ session: UnsafeMutablePointer<OpaquePointer?>?
  ) -> Int32 {
    guard let key = context.secret?.sendingKey, let made = makeSession(key) else { return 0 }
    keyID = key.id.hexadecimal
    length?.pointee = offeredName.initialize(fromContentsOf: (TLSLinkConnection.keyPrefix + key.id.hexadecimal).utf8)
    name?.pointee = UnsafePointer(offeredName.baseAddress)
    session?.pointee = made
    return 1
  }

  /// Without a session, the handshake fails, because this side has no certificate either.
  fileprivate func findKey(_ name: UnsafeBufferPointer<UInt8>, _ session: UnsafeMutablePointer<OpaquePointer?>?)
    -> Int32
  {
    session?.pointee = nil
    let digits = name.dropFirst(TLSLinkConnection.keyPrefix.utf8.count)
    // The identifier appears in the log, so an unauthenticated peer must not be able to put arbitrary text into it.
    guard name.starts(with: TLSLinkConnection.keyPrefix.utf8), digits.count == 8,
      digits.allSatisfy({ "0123456789abcdef".utf8.contains($0) })
    else { return 1 }
    keyID = String(decoding: digits, as: UTF8.self)
    if let key = context.secret?.keys.first(where: { $0.id.hexadecimal == keyID }) {
      session?.pointee = makeSession(key)
    }
    return 1
  }

  /// OpenSSL takes a pre-shared key in the form of a session, and frees it.
  private func makeSession(_ key: ClusterKey) -> OpaquePointer? {
    guard let session = SSL_SESSION_new() else { return nil }
    let hasKey = key.linkKey.bytes.withUnsafeBytes {
      SSL_SESSION_set1_master_key(session, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), $0.count) == 1
    }
    guard hasKey,
      SSL_SESSION_set_cipher(session, SSL_CIPHER_find(connection.handle, TLSLinkContext.cipher.number)) == 1,
      SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1
    else {
      SSL_SESSION_free(session)
      return nil
    }
    return session
  }

  // MARK: Failures

  private func explainRefusal(_ error: TLSError) -> String {
    let sameWay = "give --cluster-certificate to all nodes or to none"
    let sameAuthority = "each node needs a valid server certificate of an authority in the other node's --cluster-ca"
    let notNode =
      "the other end is not a Tidings node (\(error)); check the address and the port (links use the port of --cluster)"
    switch (connection.failureReason, context.secret) {
    case (SSL_R_WRONG_VERSION_NUMBER, _), (SSL_R_HTTP_REQUEST, _), (SSL_R_UNSUPPORTED_PROTOCOL, _),
      (SSL_R_TLSV1_ALERT_PROTOCOL_VERSION, _), (SSL_R_TLSV1_ALERT_NO_APPLICATION_PROTOCOL, _),
      (SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE, _):
      return notNode
    case (SSL_R_CERTIFICATE_VERIFY_FAILED, nil):
      return "\(error); \(sameAuthority)"
    case (SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE, nil):
      return "the other node has no certificate; \(sameWay)"
    case (_, nil):
      return
        "the other node does not accept this node's certificate, or data was changed in transit (\(error)); \(sameAuthority), and \(sameWay)"
    case (SSL_R_CERTIFICATE_VERIFY_FAILED, _):
      return "the other node uses a certificate instead of the cluster secret; \(sameWay)"
    case (let reason, let secret?):
      guard let keyID else { return "\(notNode); if it is a node, \(sameWay)" }
      let isUnknown =
        isAccepted ? !secret.keyIDs.contains { $0.hexadecimal == keyID } : reason == SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE
      guard isUnknown else {
        return
          "the other node could not prove that it has the cluster secret, or data was changed in transit (\(error)); "
          + "check that both nodes have the same --cluster-secret-file, and check the network between them"
      }
      return "the connecting node uses key \(keyID), which the other node does not have; "
        + "add that secret as another line to the other node's --cluster-secret-file, or check that both nodes belong to the same cluster"
    }
  }
}
