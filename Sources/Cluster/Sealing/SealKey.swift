import COpenSSL
import Core

/// A 256-bit secret key. Its bytes never appear in a description.
public struct SealKey: Sendable, CustomStringConvertible, CustomReflectable {
  static let length = 32

  private let words: InlineArray<32, UInt8>

  /// Copies the 32 bytes of `secret`.
  init(_ secret: RawSpan) {
    precondition(secret.byteCount == SealKey.length, "a key has 32 bytes")
    words = InlineArray { secret.byte(at: $0) }
  }

  /// Creates a key from the 32 bytes that `fill` writes.
  init(filledBy fill: (UnsafeMutablePointer<UInt8>) -> Void) {
    var words = InlineArray<32, UInt8>(repeating: 0)
    withUnsafeMutableBytes(of: &words) { fill($0.baseAddress!.assumingMemoryBound(to: UInt8.self)) }
    self.words = words
  }

  public var bytes: RawSpan {
    @_lifetime(borrow self) get { words.span.bytes }
  }

  public var description: String { "a key" }
  public var customMirror: Mirror { Mirror(self, children: [:]) }
}

/// Compares two secrets in constant time, so that the time does not reveal where they differ.
func isEqualInConstantTime(_ one: RawSpan, _ other: RawSpan) -> Bool {
  guard one.byteCount == other.byteCount else { return false }
  return one.withUnsafeBytes { a in
    other.withUnsafeBytes { b in CRYPTO_memcmp(a.baseAddress, b.baseAddress, a.count) == 0 }
  }
}
