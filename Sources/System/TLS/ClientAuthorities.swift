internal import COpenSSL
public import Core

/// The authorities whose certificates identify clients, or the other nodes of a cluster.
public final class ClientAuthorities: @unchecked Sendable {
  private let certificates: [OpaquePointer]
  /// Identifies the list.
  private let digest: [UInt8]

  /// Parses a PEM file.
  public init(_ text: Bytes) throws(TLSError) {
    certificates = try TLSCertificate.certificates(in: text)
    var digest = [UInt8](repeating: 0, count: 32)
    precondition(
      EVP_Digest(text.readPointer, text.count, &digest, nil, EVP_sha256(), nil) == 1, "OpenSSL does not support SHA-256"
    )
    self.digest = digest
    guard !certificates.isEmpty else { throw TLSError("there is no certificate in the file") }
    guard certificates.allSatisfy({ X509_check_ca($0) > 0 }) else {
      throw TLSError("a certificate in the file is not that of an authority")
    }
  }

  deinit { for certificate in certificates { X509_free(certificate) } }

  /// Asks each client for a certificate of these authorities. A client without one is accepted, too.
  func apply(to settings: OpaquePointer) -> Bool {
    SSL_CTX_set_verify(settings, SSL_VERIFY_PEER, nil)
    let store = SSL_CTX_get_cert_store(settings)
    // An authority in the file is trusted even if another one has signed it.
    X509_STORE_set_flags(store, UInt(X509_V_FLAG_PARTIAL_CHAIN))
    // A session contains the client's certificate. So it must not be resumed after the list has changed.
    return SSL_CTX_set_session_id_context(settings, digest, UInt32(digest.count)) == 1
      && certificates.allSatisfy { X509_STORE_add_cert(store, $0) == 1 && SSL_CTX_add_client_CA(settings, $0) == 1 }
  }
}

/// The certificate with which a client has identified itself.
public struct ClientCertificate: Hashable, Sendable {
  /// The common name; nil if there is none, or several.
  public let name: String?
  public let validFrom: WallTime
  public let expiresAt: WallTime

  init(_ certificate: OpaquePointer) {
    name = ClientCertificate.commonName(X509_get_subject_name(certificate))
    validFrom = TLSCertificate.time(X509_get0_notBefore(certificate))
    expiresAt = TLSCertificate.time(X509_get0_notAfter(certificate))
  }

  static func commonName(_ subject: OpaquePointer?) -> String? {
    let index = X509_NAME_get_index_by_NID(subject, NID_commonName, -1)
    guard index >= 0, X509_NAME_get_index_by_NID(subject, NID_commonName, index) < 0 else { return nil }
    var text: UnsafeMutablePointer<UInt8>?
    let count = ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index)))
    guard count >= 0 else {
      ERR_clear_error()
      return nil
    }
    defer { CRYPTO_free(text, nil, 0) }
    return String(validating: UnsafeBufferPointer(start: text, count: Int(count)), as: UTF8.self)
  }
}
