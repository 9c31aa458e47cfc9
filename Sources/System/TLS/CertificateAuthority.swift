internal import COpenSSL
public import Core

/// A certificate authority for development: it signs certificates that only machines with its own certificate accept.
public final class CertificateAuthority {
  public static let lifetimeDays = 3650
  /// Apple's systems refuse certificates that are valid for longer.
  public static let certificateLifetimeDays = 397

  private let certificate: OpaquePointer
  private let key: OpaquePointer

  /// Creates a new authority. `name` appears in browsers' lists of authorities.
  public init(name: String) {
    key = CertificateAuthority.makeKey()
    certificate = CertificateAuthority.makeCertificate(for: name, key: key, days: CertificateAuthority.lifetimeDays)
    X509_gmtime_adj(X509_getm_notBefore(certificate), -3600)
    add(NID_basic_constraints, "critical,CA:TRUE,pathlen:0", to: certificate)
    add(NID_key_usage, "critical,keyCertSign,cRLSign", to: certificate)
    add(NID_subject_key_identifier, "hash", to: certificate)
    sign(certificate)
  }

  /// Reads an authority that `certificateText` and `keyText` have stored.
  public init(certificate text: Bytes, key keyText: Bytes) throws(TLSError) {
    let stored = try TLSCertificate(chain: text, key: keyText)
    guard X509_check_ca(stored.certificate) > 0 else { throw TLSError("the certificate is not that of an authority") }
    certificate = stored.certificate
    key = stored.key
    X509_up_ref(certificate)
    EVP_PKEY_up_ref(key)
  }

  deinit {
    X509_free(certificate)
    EVP_PKEY_free(key)
  }

  public var certificateText: Bytes { CertificateAuthority.text { PEM_write_bio_X509($0, certificate) } }
  public var keyText: Bytes { CertificateAuthority.text(of: key) }

  /// Creates a private key, and a certificate for these host names and IP addresses.
  public func issue(for hosts: [String]) throws(TLSError) -> (certificate: Bytes, key: Bytes) {
    let names = hosts.map { CertificateAuthority.isAddress($0) ? "IP:\($0)" : "DNS:\($0)" }.joined(separator: ",")
    return try issue(to: hosts[0], usage: "serverAuth") { issued throws(TLSError) in
      // The clocks of some clients are a little behind.
      X509_gmtime_adj(X509_getm_notBefore(issued), -3600)
      guard add(NID_subject_alt_name, names, to: issued) else {
        throw TLSError("'\(hosts.joined(separator: " "))' has an invalid host name")
      }
    }
  }

  /// Creates a private key, and a certificate with which a client identifies itself.
  public func issue(toClient name: String) throws(TLSError) -> (certificate: Bytes, key: Bytes) {
    try issue(to: name, usage: "clientAuth") { _ throws(TLSError) in }
  }

  private func issue(
    to name: String, usage: String, _ complete: (OpaquePointer) throws(TLSError) -> Void
  ) throws(TLSError) -> (certificate: Bytes, key: Bytes) {
    let ownKey = CertificateAuthority.makeKey()
    let issued = CertificateAuthority.makeCertificate(
      for: name, key: ownKey, days: CertificateAuthority.certificateLifetimeDays)
    defer {
      EVP_PKEY_free(ownKey)
      X509_free(issued)
    }
    X509_set_issuer_name(issued, X509_get_subject_name(certificate))
    add(NID_basic_constraints, "critical,CA:FALSE", to: issued)
    add(NID_key_usage, "critical,digitalSignature", to: issued)
    add(NID_ext_key_usage, usage, to: issued)
    add(NID_subject_key_identifier, "hash", to: issued)
    add(NID_authority_key_identifier, "keyid", to: issued)
    try complete(issued)
    sign(issued)
    return (CertificateAuthority.text { PEM_write_bio_X509($0, issued) }, CertificateAuthority.text(of: ownKey))
  }

  private static func isAddress(_ host: String) -> Bool {
    let address = a2i_IPADDRESS(host)
    defer { ASN1_OCTET_STRING_free(address) }
    ERR_clear_error()
    return address != nil
  }

  private static func makeKey() -> OpaquePointer {
    guard let key = tidings_new_elliptic_curve_key() else { preconditionFailure("OpenSSL cannot create a key") }
    return key
  }

  private static func makeCertificate(for name: String, key: OpaquePointer, days: Int) -> OpaquePointer {
    guard let certificate = X509_new() else { preconditionFailure("OpenSSL has no memory for a certificate") }
    X509_set_version(certificate, 2)
    let number = BN_new()
    BN_rand(number, 127, BN_RAND_TOP_ANY, BN_RAND_BOTTOM_ANY)
    BN_to_ASN1_INTEGER(number, X509_get_serialNumber(certificate))
    BN_free(number)
    X509_gmtime_adj(X509_getm_notBefore(certificate), 0)
    X509_time_adj_ex(X509_getm_notAfter(certificate), Int32(days), 0, nil)
    let subject = X509_get_subject_name(certificate)
    // A common name has at most 64 characters. The names that clients check are in an extension.
    _ = String(name.prefix(64)).withCString { text in
      X509_NAME_add_entry_by_txt(
        subject, "CN", MBSTRING_UTF8, UnsafeRawPointer(text).assumingMemoryBound(to: UInt8.self), -1, -1, 0)
    }
    X509_set_issuer_name(certificate, subject)
    X509_set_pubkey(certificate, key)
    return certificate
  }

  @discardableResult
  private func add(_ extension: Int32, _ value: String, to issued: OpaquePointer) -> Bool {
    var context = X509V3_CTX()
    X509V3_set_ctx(&context, certificate, issued, nil, nil, 0)
    guard let made = X509V3_EXT_conf_nid(nil, &context, `extension`, value) else {
      ERR_clear_error()
      return false
    }
    defer { X509_EXTENSION_free(made) }
    return X509_add_ext(issued, made, -1) == 1
  }

  private func sign(_ issued: OpaquePointer) {
    precondition(X509_sign(issued, key, EVP_sha256()) > 0, "OpenSSL cannot sign a certificate")
  }

  private static func text(of key: OpaquePointer) -> Bytes {
    text { PEM_write_bio_PrivateKey($0, key, nil, nil, 0, nil, nil) }
  }

  private static func text(_ write: (OpaquePointer?) -> Int32) -> Bytes {
    let bio = BIO_new(BIO_s_mem())
    defer { BIO_free(bio) }
    precondition(write(bio) == 1, "OpenSSL has no memory for a PEM file")
    var start: UnsafeMutablePointer<CChar>?
    let count = tidings_bio_memory(bio, &start)
    return Bytes(copying: UnsafeRawBufferPointer(start: start, count: Int(count)))
  }
}
