internal import Core
internal import FeatureKit
internal import Raft
internal import Shard

/// The body of a replica's snapshot.
///
/// ```
/// 0  u32  length of the log's outline
/// 4  the log's outline, then the shard's state
///    u32  CRC-32C of everything before, because a snapshot can arrive over the network in parts
/// ```
struct ReplicaSnapshot {
  var outline: LogMetadata
  var state: ShardState

  static func begin(_ outline: LogMetadata, into buffer: inout ByteBuffer) {
    var encoded = ByteBuffer()
    outline.encode(into: &encoded)
    buffer.append(littleEndian: UInt32(encoded.count))
    encoded.withUnsafeBytes { buffer.append($0) }
  }

  static func end(_ buffer: inout ByteBuffer) {
    let checksum = buffer.withUnsafeBytes { CRC32C.of($0) }
    buffer.append(littleEndian: checksum)
  }

  /// The snapshot of a shard without entries, which records its first members.
  static func first(of members: Membership) -> Bytes { encode(LogMetadata(membership: members), ShardState()) }

  static func encode(_ outline: LogMetadata, _ state: ShardState) -> Bytes {
    var body = ByteBuffer()
    begin(outline, into: &body)
    var encoder = SnapshotEncoder(state)
    _ = encoder.encode(into: &body, limit: .max)
    end(&body)
    return body.freeze()
  }

  /// Fails if the bytes are not exactly one snapshot. Without tables, the data of features is skipped.
  static func decode(_ body: Bytes, tables: FeatureTables?) -> Result<ReplicaSnapshot, ShardStateError> {
    let found = body.withUnsafeBytes { all -> (LogMetadata, Int)? in
      guard all.count >= 8 else { return nil }
      let sealed = UnsafeRawBufferPointer(rebasing: all[..<(all.count - 4)])
      guard UInt32(littleEndian: all.loadUnaligned(fromByteOffset: sealed.count, as: UInt32.self)) == CRC32C.of(sealed)
      else { return nil }
      let count = Int(UInt32(littleEndian: all.loadUnaligned(as: UInt32.self)))
      guard count <= sealed.count - 4,
        let outline = LogMetadata(decoding: UnsafeRawBufferPointer(rebasing: all[4..<4 + count]))
      else { return nil }
      return (outline, 4 + count)
    }
    guard let (outline, end) = found else { return .failure(.malformedSnapshot("its checksum or its header is wrong")) }
    do throws(ShardStateError) {
      return .success(
        ReplicaSnapshot(
          outline: outline, state: try ShardState(snapshot: body.slice(end..<body.count - 4), tables: tables)))
    } catch { return .failure(error) }
  }
}
