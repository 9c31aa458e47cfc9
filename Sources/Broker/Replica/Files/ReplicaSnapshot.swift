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

  /// The snapshot of a shard without entries, which records its first members.
  static func first(of members: Membership) -> Bytes { encode(LogMetadata(membership: members), ShardState()) }

  /// `lastSize` is that of an earlier snapshot.
  static func encode(_ outline: LogMetadata, _ state: ShardState, lastSize: Int = 0) -> Bytes {
    var header = ByteBuffer()
    outline.encode(into: &header)
    // A buffer that grows needs its memory twice for a moment, and room that stays unused needs none.
    var body = ByteBuffer(capacity: max(lastSize, state.estimatedSnapshotBytes) / 2 * 3)
    body.append(littleEndian: UInt32(header.count))
    body.append(contentsOf: header)
    var encoder = SnapshotEncoder(state)
    _ = encoder.encode(into: &body, limit: .max)
    let checksum = CRC32C.of(body.bytes)
    body.append(littleEndian: checksum)
    return body.freeze()
  }

  /// Fails if the bytes are not exactly one snapshot. Without tables, the data of features is skipped.
  static func decode(_ body: Bytes, tables: FeatureTables?) -> Result<ReplicaSnapshot, ShardStateError> {
    let found = body.withBytes { all -> (LogMetadata, Int)? in
      guard all.byteCount >= 8 else { return nil }
      let sealed = all.extracting(droppingLast: 4)
      guard all.littleEndian(UInt32.self, at: sealed.byteCount) == CRC32C.of(sealed) else { return nil }
      let count = Int(all.littleEndian(UInt32.self, at: 0))
      guard count <= sealed.byteCount - 4, let outline = LogMetadata(decoding: all.extracting(4..<4 + count))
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
