internal import COpenSSL
internal import Core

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

  private(set) var table = ByteKeyTable<Offset>()
  /// The number of keys with each checksum. Most lookups are for other topics, and need no digest.
  private var checksums: [UInt32: Int] = [:]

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
    checksums[Self.checksum(in: key), default: 0] += 1
    return true
  }

  /// Removes the deletions before `first`. Retention has removed their messages.
  mutating func forget(before first: Offset) {
    // Removal moves the last entry, which was examined already.
    for index in (0..<table.count).reversed() where table[at: index] < first {
      _ = remove(key: table.withKey(at: index) { Bytes(copying: $0) })
    }
  }

  private func mayContain(_ topic: UnsafeRawBufferPointer) -> Bool {
    !checksums.isEmpty && checksums[CRC32C.of(topic)] != nil
  }

  private mutating func remove(key: Bytes) -> Offset {
    guard let start = key.withUnsafeBytes({ table.remove($0) }) else { return .zero }
    let checksum = Self.checksum(in: key)
    checksums[checksum] = checksums[checksum].flatMap { $0 > 1 ? $0 - 1 : nil }
    return start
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

  private static func checksum(in key: Bytes) -> UInt32 {
    key.withUnsafeBytes { UInt32(littleEndian: $0.loadUnaligned(as: UInt32.self)) }
  }
}
