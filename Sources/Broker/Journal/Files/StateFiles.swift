public import Core

/// Encodes `hard.state`: the Raft term and vote, and the offset up to which the log was committed when they were saved.
///
/// Committed entries are never removed, so the offset also proves what was durable. Every election saves it again,
/// which is when a lost entry would do harm.
enum HardStateFile {
  static func encode(_ state: HardState, committed: Offset = .zero) -> Bytes {
    var buffer = ByteBuffer(capacity: ChecksummedFile.headerSize + 32)
    ChecksummedFile.begin("TIDEVOTE", into: &buffer)
    buffer.append(littleEndian: state.term)
    buffer.append(littleEndian: UInt64(state.vote == nil ? 0 : 1))
    buffer.append(littleEndian: state.vote?.value ?? 0)
    buffer.append(littleEndian: committed.value)
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  static func decode(_ bytes: UnsafeRawBufferPointer) -> (state: HardState, committed: Offset)? {
    guard let body = ChecksummedFile.open("TIDEVOTE", bytes), body.count == 32, body.number(8) <= 1 else { return nil }
    let state = HardState(term: body.number(0), vote: body.number(8) == 1 ? NodeID(body.number(16)) : nil)
    return (state, Offset(body.number(24)))
  }
}

extension HardState {
  /// A number that grows with each new term and each vote.
  var promise: UInt64 { term << 1 | (vote == nil ? 0 : 1) }
}

/// Encodes `in.doubt`. Its existence counts, also if the reason in it is damaged.
public enum InDoubtFile {
  public static func encode(reason: String) -> Bytes { ChecksummedFile.encode("TIDEDOUB", Bytes(reason)) }

  static func reason(in file: Bytes) -> String {
    ChecksummedFile.decode("TIDEDOUB", file)?.text ?? "the file \(JournalFileName.doubt) exists"
  }
}

/// Encodes `<offset>.snapshot`: the offset, the length and the body.
enum SnapshotFile {
  static let headerSize = ChecksummedFile.headerSize + 16

  static func header(of body: Bytes, at offset: Offset) -> Bytes {
    var buffer = ByteBuffer(capacity: headerSize)
    ChecksummedFile.begin("TIDESNAP", into: &buffer)
    buffer.append(littleEndian: offset.value)
    buffer.append(littleEndian: UInt64(body.count))
    ChecksummedFile.seal(&buffer, followedBy: body)
    return buffer.freeze()
  }

  static func decode(_ bytes: Bytes, offset: Offset) -> Snapshot? {
    let isWhole = bytes.withUnsafeBytes { all in
      guard let rest = ChecksummedFile.open("TIDESNAP", all), rest.count >= 16 else { return false }
      return rest.number(0) == offset.value && rest.number(8) == UInt64(rest.count - 16)
    }
    guard isWhole else { return nil }
    return Snapshot(offset: offset, body: bytes.slice(headerSize..<bytes.count), header: bytes.slice(0..<headerSize))
  }
}

/// A durable snapshot.
struct StoredSnapshot: Equatable, Sendable {
  var offset: Offset
  /// The length of the body.
  var bytes: Int
}

extension StoredSnapshot {
  init(_ snapshot: Snapshot) { self.init(offset: snapshot.offset, bytes: snapshot.body.count) }
}
