internal import Core

/// The format of a snapshot: a sequence of items, each `u8 tag, u32 length, body`, so that it can be written and read
/// in parts.
///
/// ```
/// header       u16 version, u64 applied, i64 time, u64 messages, u64 sweeps, u64 forgotten, u64 gone, u64 hidden, ShardMemory;
///              then u8 part, u64 offset, u64 bytes and u64 remaining of each `Sweep`
/// expiry       see Expiry
/// settings     see ClusterSettings; only if the log has had any
/// half         u16 shard, the map as of its last split; only if the log has had any
/// topic        name, creator, u64 newest, u64 floor, u32 count, u64 bytes, i64 time, the record of the current value if any
/// closed       the name of a closed topic; after the topic
/// owned        topic, owner, u64 last offset, u64 bytes of one run of `OwnedBytes`
/// ownedSums    owner, then u64 last offset and u64 bytes of each of its sums in `OwnedBytes`
/// start        topic, u64 offset after which its messages begin
/// lease        topic, u32 milliseconds, i64 renewed, the creator if any
/// deposit      owner, u32 bytes, u64 offset; oldest first
/// digests      u64 digest of each level of the deleted topic in the next item
/// deleted      disguised name of a deleted topic, u64 offset of its last message, u64 offset of the deletion
/// ended        u64 unknown up to, then u64 hash and u64 offset of each entry in one bucket of `ForgottenTopics`
/// gapMarks     u64 forgotten up to, then u64 offset and disguised filter of each mark; only if there are any
/// removal      u64 offset of a removed message, u64 offset of the one before
/// incomplete   see IncompleteRequests; only if there are any
/// key          u32 length and name, u64 offset, i64 time; oldest first
/// retryKeys    u64 edge, u64 number, u64 offset, i64 time, u64 members of one run of `RetryKeys`
/// forgotten    u64 edge, u64 number, i64 time of the newest removed key of an edge; after the keys
/// feature      u8 tag of the feature, and one item of its table
/// nonMessages  u64 known after, u32 count, then u64 first and u64 last each
/// deletions    u64 first, last and bytes, i64 since of the waiting ones; u64 first and last of the erasable ones; u64 commands; only if any
/// end          u64 topics, u64 keys, u64 items of features
/// ```
///
/// A later release adds a field to one of these as a new item that follows it. With a tag from `firstOptionalTag` on,
/// older nodes skip that item; `Coder.added` says when that is safe.
enum SnapshotFormat {
  static let version: UInt16 = 4
  static let itemHeaderSize = 5
  static let firstOptionalTag: UInt8 = 128
  /// The largest item is a topic whose current value has the maximum size.
  static let maximumItemLength = RecordView.maximumLength + 4096

  enum Tag: UInt8 {
    case header = 1
    case key = 3
    case feature = 4
    case end = 5
    case nonMessages = 6
    case closed = 9
    case start = 10
    case expiry = 32
    case lease = 33
    case deposit = 34
    case settings = 35
    case half = 36
    case retryKeys = 37
    case deleted = 38
    case removal = 39
    case deletions = 11
    case topic = 12
    case owned = 13
    case forgotten = 18
    case incomplete = 24
    case ended = 128
    case gapMarks = 129
    case ownedSums = 130
    case digests = 140
  }
}
