internal import COpenSSL
internal import Core

/// The digest with which a server answers the key of a handshake.
enum SHA1 {
  /// OpenSSL reads the bytes by their true length, and writes a digest of the size that it names.
  static func digest(of bytes: RawSpan) -> Bytes {
    var digest = [UInt8](repeating: 0, count: Int(SHA_DIGEST_LENGTH))
    let status = unsafe bytes.withUnsafeBytes {
      unsafe EVP_Digest($0.baseAddress, $0.count, &digest, nil, EVP_sha1(), nil)
    }
    precondition(status == 1, "OpenSSL does not support SHA-1")
    return Bytes(digest)
  }
}
