internal import COpenSSL
internal import Core
internal import FeatureKit

/// Deleted topics whose names are no longer stored, each with the offset up to which its messages were deleted.
///
/// Replicas erase these messages at different times, and a new one can copy a log that still has them. So the deletion
/// must be remembered as long as the log reaches back to it. A name can be personal data too, so only its digest is
/// kept.
struct HiddenTopics {
  /// Beyond this number, deleted topics keep their names until retention has passed the deletion.
  static let maximumCount = 1_000_000
  /// A key is the CRC-32C and the SHA-1 of the name.
  static let keyLength = 4 + Int(SHA_DIGEST_LENGTH)

  private(set) var table = PagedTable<Offset>()
  /// The number of keys with each checksum. Most lookups are for other topics, and need no digest.
  private var checksums = PagedTable<Int>()

  var count: Int { table.count }

  /// The offset of the deletion, or 0 if the topic is not here.
  func start(of topic: UnsafeRawBufferPointer) -> Offset {
    guard mayContain(topic) else { return .zero }
    return Self.key(of: topic).withUnsafeBytes { table[$0] } ?? .zero
  }

  mutating func add(_ topic: UnsafeRawBufferPointer, start: Offset) { _ = restore(Self.key(of: topic), start: start) }

  /// Returns the offset of the deletion, or 0 if the topic was not here.
  mutating func remove(_ topic: UnsafeRawBufferPointer) -> Offset {
    mayContain(topic) ? remove(key: Self.key(of: topic)) : .zero
  }

  /// Returns false if the key is not valid or exists already.
  mutating func restore(_ key: Bytes, start: Offset) -> Bool {
    guard key.count == Self.keyLength, key.withUnsafeBytes({ table.insert($0, default: start).inserted }) else {
      return false
    }
    addToChecksum(of: key, 1)
    return true
  }

  /// Removes a deletion before `first`, whose messages retention has removed. Returns whether it was one.
  mutating func forget(at index: Int, before first: Offset) -> Bool {
    guard table[at: index] < first else { return false }
    _ = remove(key: table.key(at: index))
    return true
  }

  private func mayContain(_ topic: UnsafeRawBufferPointer) -> Bool {
    !checksums.isEmpty && withUnsafeBytes(of: CRC32C.of(topic).littleEndian) { checksums.index(of: $0) != nil }
  }

  private mutating func remove(key: Bytes) -> Offset {
    guard let start = key.withUnsafeBytes({ table.remove($0) }) else { return .zero }
    addToChecksum(of: key, -1)
    return start
  }

  private mutating func addToChecksum(of key: Bytes, _ change: Int) {
    let index = key.slice(0..<MemoryLayout<UInt32>.size).withUnsafeBytes { checksums.insert($0, default: 0).index }
    checksums[at: index] += change
    if checksums[at: index] == 0 { checksums.remove(at: index) }
  }

  private static func key(of topic: UnsafeRawBufferPointer) -> Bytes {
    var key = ByteBuffer(capacity: keyLength)
    key.append(littleEndian: CRC32C.of(topic))
    let digest = key.reserve(Int(SHA_DIGEST_LENGTH)).assumingMemoryBound(to: UInt8.self)
    let status = EVP_Digest(topic.baseAddress, topic.count, digest, nil, EVP_sha1(), nil)
    precondition(status == 1, "OpenSSL does not support SHA-1")
    key.advance(Int(SHA_DIGEST_LENGTH))
    return key.freeze()
  }
}
