import COpenSSL
import Core
import Testing

@testable import TLS

/// The settings of a client that trusts one authority, and can have a certificate.
final class TestClientContext {
  let settings: OpaquePointer = SSL_CTX_new(TLS_client_method())

  init(trusting authority: Bytes, certificate: TLSCertificate?) throws {
    TLSSettings.applyCommon(to: settings)
    SSL_CTX_set_verify(settings, SSL_VERIFY_PEER, nil)
    if let certificate {
      try #require(SSL_CTX_use_certificate(settings, certificate.certificate) == 1)
      try #require(SSL_CTX_use_PrivateKey(settings, certificate.key) == 1)
    }
    for certificate in try TLSCertificate.certificates(in: authority) {
      X509_STORE_add_cert(SSL_CTX_get_cert_store(settings), certificate)
      X509_free(certificate)
    }
  }

  deinit { SSL_CTX_free(settings) }

  func makeConnection(to server: String) -> OpaquePointer {
    let connection: OpaquePointer = SSL_new(settings)
    let parameters = SSL_get0_param(connection)
    // An address is compared with the certificate's addresses, a name with its names. Only names are sent to the server
    // (RFC 6066).
    if X509_VERIFY_PARAM_set1_ip_asc(parameters, server) != 1 {
      ERR_clear_error()
      X509_VERIFY_PARAM_set1_host(parameters, server, 0)
      _ = tidings_ssl_set_server_name(connection, server)
    }
    return connection
  }
}
