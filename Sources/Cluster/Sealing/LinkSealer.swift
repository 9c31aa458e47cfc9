public import Core

/// Encrypts the frames of one direction of a link. The frame's number is the nonce and is not sent, so the other side can
/// only decrypt the frames in the same order. Allocates nothing except when the buffer grows.
public struct LinkSealer: ~Copyable {
  private let cipher: AESGCM
  private var counter: LinkNonceCounter

  /// Creates a sealer. Each key must be used by one sealer only, from its first frame on.
  public init(_ key: SealKey) { self.init(key, used: 0) }

  init(_ key: SealKey, used blocks: UInt64) {
    cipher = AESGCM(key: key)
    counter = LinkNonceCounter(used: blocks)
  }

  /// Whether half of the key's limit is used. Open a new connection while this one still works.
  public var isNearlyExhausted: Bool { counter.blocks >= LinkLimits.blocksPerKey / 2 }

  /// Appends the encrypted `plain` and its tag, and authenticates `header`. The caller sends the header before it.
  public mutating func seal(_ plain: RawSpan, header: RawSpan, into buffer: inout ByteBuffer) throws(LinkFrameError) {
    let nonce = try nextNonce(forLength: plain.byteCount)
    let target = buffer.reserve(plain.byteCount + AESGCM.tagLength)
    plain.withUnsafeBytes { plain in
      header.withUnsafeBytes { cipher.seal(plain, header: $0, nonce: nonce, to: target) }
    }
    buffer.advance(plain.byteCount + AESGCM.tagLength)
  }

  private mutating func nextNonce(forLength length: Int) throws(LinkFrameError) -> AESGCM.Nonce {
    guard length <= LinkLimits.plainFrame else { throw .tooLong(bytes: length + AESGCM.tagLength) }
    return try counter.next(length)
  }
}
