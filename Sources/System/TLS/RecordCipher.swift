internal import COpenSSL

/// The ciphers that `TLSSettings` allows, each with its hash function.
enum CipherSuite: Int, CaseIterable {
  case aes128, aes256, chaCha20

  init?(of connection: OpaquePointer) {
    let identifier = SSL_CIPHER_get_cipher_nid(SSL_get_current_cipher(connection))
    guard let suite = CipherSuite.allCases.first(where: { $0.identifier == identifier }) else { return nil }
    self = suite
  }

  var identifier: Int32 {
    switch self {
    case .aes128: NID_aes_128_gcm
    case .aes256: NID_aes_256_gcm
    case .chaCha20: NID_chacha20_poly1305
    }
  }

  var keySize: Int { self == .aes128 ? 16 : 32 }
  var digest: String { self == .aes256 ? "SHA384" : "SHA256" }
  var secretSize: Int { self == .aes256 ? 48 : 32 }
}

/// Encrypts and decrypts single records. All connections of an event loop use the same object, and bring their keys.
final class RecordCipher {
  static let tagSize = 16

  private let context: OpaquePointer
  /// The caller writes the nonce of each record here.
  let nonce = UnsafeMutablePointer<UInt8>.allocate(capacity: TrafficKeys.nonceSize)

  init(_ suite: CipherSuite) {
    guard let context = EVP_CIPHER_CTX_new(), EVP_CipherInit_ex(context, EVP_get_cipherbyname(OBJ_nid2sn(suite.identifier)), nil, nil, nil, 1) == 1
    else { preconditionFailure("OpenSSL cannot prepare a cipher that it has agreed to") }
    self.context = context
  }

  deinit {
    EVP_CIPHER_CTX_free(context)
    nonce.deallocate()
  }

  /// Encrypts `count` bytes in place, and writes the tag after them.
  func seal(_ text: UnsafeMutableRawPointer, count: Int, key: UnsafePointer<UInt8>, header: UnsafeRawBufferPointer) -> Bool {
    var rest: Int32 = 0
    return convert(text, count, into: text, key, header, encrypts: true) && EVP_CipherFinal_ex(context, text + count, &rest) == 1
      && EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, Int32(RecordCipher.tagSize), text + count) == 1
  }

  /// Decrypts `count` bytes that are followed by their tag. If it returns false, `target` must not be used.
  func open(
    _ text: UnsafeRawPointer, count: Int, into target: UnsafeMutableRawPointer, key: UnsafePointer<UInt8>, header: UnsafeRawBufferPointer
  ) -> Bool {
    var rest: Int32 = 0
    return convert(text, count, into: target, key, header, encrypts: false)
      && EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, Int32(RecordCipher.tagSize), UnsafeMutableRawPointer(mutating: text + count)) == 1
      && EVP_CipherFinal_ex(context, target + count, &rest) == 1
  }

  private func convert(
    _ text: UnsafeRawPointer, _ count: Int, into target: UnsafeMutableRawPointer, _ key: UnsafePointer<UInt8>, _ header: UnsafeRawBufferPointer,
    encrypts: Bool
  ) -> Bool {
    var written: Int32 = 0
    return EVP_CipherInit_ex(context, nil, nil, key, nonce, encrypts ? 1 : 0) == 1
      && EVP_CipherUpdate(context, nil, &written, header.baseAddress, Int32(header.count)) == 1
      && EVP_CipherUpdate(context, target, &written, text, Int32(count)) == 1 && written == count
  }
}
