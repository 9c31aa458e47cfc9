public import Core

/// Decrypts the frames of the other side's `LinkSealer`, in order and each only once. After the first invalid frame it
/// rejects everything.
public struct LinkOpener: ~Copyable {
  private let cipher: AESGCM
  private var counter: LinkNonceCounter
  private var failure: LinkFrameError?

  public init(_ key: SealKey) { self.init(key, used: 0) }

  init(_ key: SealKey, used blocks: UInt64) {
    cipher = AESGCM(key: key)
    counter = LinkNonceCounter(used: blocks)
  }

  /// Decrypts the output of `seal(_:header:into:)` and appends its content, or throws and appends nothing.
  public mutating func open(
    _ sealed: RawSpan, header: RawSpan, into buffer: inout ByteBuffer
  ) throws(LinkFrameError) {
    if let failure { throw failure }
    let length = sealed.byteCount - AESGCM.tagLength
    guard length >= 0 else { throw fail(.tooShort(bytes: sealed.byteCount)) }
    guard length <= LinkLimits.plainFrame else { throw fail(.tooLong(bytes: sealed.byteCount)) }
    let nonce: AESGCM.Nonce
    do throws(LinkFrameError) { nonce = try counter.next(length) } catch { throw fail(error) }
    let target = buffer.reserve(length)
    let isGenuine = sealed.withUnsafeBytes { sealed in
      header.withUnsafeBytes { cipher.open(sealed, header: $0, nonce: nonce, to: target) }
    }
    guard isGenuine else { throw fail(.forged) }
    buffer.advance(length)
  }

  private mutating func fail(_ failure: LinkFrameError) -> LinkFrameError {
    self.failure = failure
    return failure
  }
}
