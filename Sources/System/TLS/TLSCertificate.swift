internal import COpenSSL
public import Core

/// A certificate with the certificates of its issuers, and its private key.
public final class TLSCertificate: @unchecked Sendable {
  /// The host names and addresses for which it is valid.
  public let names: [String]
  public let validFrom: WallTime
  public let expiresAt: WallTime

  let certificate: OpaquePointer
  let issuers: [OpaquePointer]
  let key: OpaquePointer

  /// Parses PEM files. The first certificate in `chain` is the node's own.
  public init(chain: Bytes, key keyText: Bytes) throws(TLSError) {
    var certificates = try TLSCertificate.certificates(in: chain)
    guard !certificates.isEmpty else {
      throw TLSError("there is no certificate in the file; a certificate begins with '-----BEGIN CERTIFICATE-----'")
    }
    let key: OpaquePointer
    do throws(TLSError) {
      key = try TLSCertificate.privateKey(in: keyText)
    } catch {
      for each in certificates { X509_free(each) }
      throw error
    }
    certificate = certificates.removeFirst()
    issuers = certificates
    self.key = key
    names = TLSCertificate.names(of: certificate)
    validFrom = TLSCertificate.time(X509_get0_notBefore(certificate))
    expiresAt = TLSCertificate.time(X509_get0_notAfter(certificate))
    guard X509_check_private_key(certificate, key) == 1 else {
      ERR_clear_error()
      throw TLSError("the private key does not belong to the certificate")
    }
  }

  deinit {
    X509_free(certificate)
    for issuer in issuers { X509_free(issuer) }
    EVP_PKEY_free(key)
  }

  /// Makes this the certificate of an `SSL_CTX`.
  func apply(to settings: OpaquePointer) -> Bool {
    SSL_CTX_use_certificate(settings, certificate) == 1 && SSL_CTX_use_PrivateKey(settings, key) == 1
      && issuers.allSatisfy { tidings_ssl_ctx_add_issuer(settings, $0) == 1 }
  }

  func isValid(for serverName: UnsafePointer<CChar>) -> Bool {
    X509_check_host(certificate, serverName, 0, 0, nil) == 1
  }

  /// All certificates of a PEM file. The caller frees them.
  static func certificates(in text: Bytes) throws(TLSError) -> [OpaquePointer] {
    let file = BIO_new_mem_buf(text.readPointer, Int32(clamping: text.count))
    defer { BIO_free(file) }
    var certificates: [OpaquePointer] = []
    while let certificate = PEM_read_bio_X509(file, nil, nil, nil) { certificates.append(certificate) }
    // The end of the file is reported as an error too.
    let code = ERR_peek_last_error()
    let isEnd = ERR_GET_LIB(code) == ERR_LIB_PEM && ERR_GET_REASON(code) == PEM_R_NO_START_LINE
    let reason = TLSError.takeReason()
    guard isEnd else {
      for each in certificates { X509_free(each) }
      throw TLSError("certificate \(certificates.count + 1) in the file is damaged: \(reason)")
    }
    return certificates
  }

  private static func privateKey(in text: Bytes) throws(TLSError) -> OpaquePointer {
    let file = BIO_new_mem_buf(text.readPointer, Int32(clamping: text.count))
    defer { BIO_free(file) }
    var isEncrypted = false
    let key = withUnsafeMutablePointer(to: &isEncrypted) { flag in
      // Without this function, OpenSSL would ask for a password on the terminal.
      PEM_read_bio_PrivateKey(
        file, nil,
        { _, _, _, flag in
          flag?.assumingMemoryBound(to: Bool.self).pointee = true
          return -1
        }, flag)
    }
    let reason = TLSError.takeReason()
    if let key { return key }
    if isEncrypted {
      throw TLSError("the private key is encrypted; remove its password with 'openssl pkey -in KEY -out NEWKEY'")
    }
    throw TLSError("there is no usable private key in the file: \(reason)")
  }

  private static func names(of certificate: OpaquePointer) -> [String] {
    var names: [String] = []
    guard let alternatives = X509_get_ext_d2i(certificate, NID_subject_alt_name, nil, nil) else { return names }
    let list = OpaquePointer(alternatives)
    defer { GENERAL_NAMES_free(list) }
    for index in 0..<OPENSSL_sk_num(list) {
      guard let entry = OPENSSL_sk_value(list, index)?.assumingMemoryBound(to: GENERAL_NAME.self) else { continue }
      switch entry.pointee.type {
      case GEN_DNS: names.append(text(entry.pointee.d.dNSName))
      case GEN_IPADD: names.append(address(entry.pointee.d.iPAddress))
      default: continue
      }
    }
    return names
  }

  private static func text(_ string: UnsafePointer<ASN1_STRING>?) -> String {
    String(
      decoding: UnsafeBufferPointer(start: ASN1_STRING_get0_data(string), count: Int(ASN1_STRING_length(string))),
      as: UTF8.self)
  }

  private static func address(_ string: UnsafePointer<ASN1_STRING>?) -> String {
    let bytes = UnsafeBufferPointer(start: ASN1_STRING_get0_data(string), count: Int(ASN1_STRING_length(string)))
    if bytes.count == 4 { return bytes.map { String($0) }.joined(separator: ".") }
    return stride(from: 0, to: bytes.count - 1, by: 2).map {
      String(UInt16(bytes[$0]) << 8 | UInt16(bytes[$0 + 1]), radix: 16)
    }
    .joined(separator: ":")
  }

  static func time(_ time: UnsafePointer<ASN1_TIME>?) -> WallTime {
    let epoch = ASN1_TIME_set(nil, 0)
    defer { ASN1_TIME_free(epoch) }
    var days: Int32 = 0
    var seconds: Int32 = 0
    guard ASN1_TIME_diff(&days, &seconds, epoch, time) == 1 else { return WallTime(milliseconds: 0) }
    return WallTime(milliseconds: (Int64(days) * 86400 + Int64(seconds)) * 1000)
  }
}
