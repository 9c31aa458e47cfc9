/// Why a frame of a link is rejected. Close the connection, because no later frame can be decrypted.
public enum LinkFrameError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The length is smaller than a tag.
  case tooShort(bytes: Int)
  /// The length is larger than the limit.
  case tooLong(bytes: Int)
  /// The frame was encrypted with another key, changed, repeated or reordered, or an earlier one is missing.
  case forged
  /// The key has encrypted as much data as is safe. Open a new connection.
  case keyExhausted

  public var description: String {
    switch self {
    case .tooShort(let bytes): "a frame of \(bytes) bytes is too short to contain its authentication tag"
    case .tooLong(let bytes): "a frame of \(bytes) bytes exceeds the limit of \(LinkLimits.sealedFrame) bytes"
    case .forged: "a frame could not be authenticated: data was changed, repeated or lost in transit"
    case .keyExhausted: "the keys of this connection have encrypted as much data as is safe; a new connection gets new keys"
    }
  }
}

/// The limits of a link.
public enum LinkLimits {
  /// The maximum size of a frame before encryption.
  public static let plainFrame = 16 << 20
  /// The maximum size of a frame after encryption.
  public static let sealedFrame = plainFrame + AESGCM.tagLength
  /// The number of 16-byte blocks that one key may encrypt, with a tag counted as one block: 256 TiB. At this limit, an
  /// attacker can distinguish the ciphertext from random data with a probability of only 2^-41. Each frame has at least
  /// one block, so the nonce counter also stays below this limit.
  public static let blocksPerKey: UInt64 = 1 << 44
}

/// Counts the frames of one direction and the blocks that its key has encrypted.
struct LinkNonceCounter {
  private var frames: UInt64 = 0
  private(set) var blocks: UInt64

  init(used blocks: UInt64 = 0) { self.blocks = blocks }

  /// Returns the nonce for the next frame of `count` bytes.
  mutating func next(_ count: Int) throws(LinkFrameError) -> AESGCM.Nonce {
    let more = UInt64(count + 15) / 16 + 1
    guard blocks + more <= LinkLimits.blocksPerKey else { throw .keyExhausted }
    blocks += more
    defer { frames += 1 }
    return AESGCM.Nonce(frames, 0)
  }
}
