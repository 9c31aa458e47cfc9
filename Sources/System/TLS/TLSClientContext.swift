internal import COpenSSL
public import Core

/// What a client needs: the authorities that it trusts. All its connections can use the same context.
public final class TLSClientContext: @unchecked Sendable {
  let settings: OpaquePointer

  /// Trusts the certificates in `authorities`, a PEM file, or the system's if it is nil. `certificate` identifies the client.
  public init(trusting authorities: Bytes?, certificate: TLSCertificate? = nil) throws(TLSError) {
    guard let settings = SSL_CTX_new(TLS_client_method()) else { throw TLSError(TLSError.takeReason()) }
    self.settings = settings
    TLSSettings.applyCommon(to: settings)
    SSL_CTX_set_verify(settings, SSL_VERIFY_PEER, nil)
    if let certificate {
      guard SSL_CTX_use_certificate(settings, certificate.certificate) == 1, SSL_CTX_use_PrivateKey(settings, certificate.key) == 1 else {
        throw TLSError(TLSError.takeReason())
      }
    }
    guard let authorities else {
      guard SSL_CTX_set_default_verify_paths(settings) == 1 else { throw TLSError(TLSError.takeReason()) }
      return
    }
    let certificates = try TLSCertificate.certificates(in: authorities)
    guard !certificates.isEmpty else { throw TLSError("there is no certificate in the file") }
    for certificate in certificates {
      X509_STORE_add_cert(SSL_CTX_get_cert_store(settings), certificate)
      X509_free(certificate)
    }
  }

  deinit { SSL_CTX_free(settings) }

  func makeConnection(to server: String) -> OpaquePointer {
    guard let connection = SSL_new(settings) else { preconditionFailure("OpenSSL has no memory for a connection") }
    let parameters = SSL_get0_param(connection)
    // An address is compared with the certificate's addresses, a name with its names. Only names are sent to the server (RFC 6066).
    if X509_VERIFY_PARAM_set1_ip_asc(parameters, server) != 1 {
      ERR_clear_error()
      X509_VERIFY_PARAM_set1_host(parameters, server, 0)
      _ = tidings_ssl_set_server_name(connection, server)
    }
    return connection
  }
}
