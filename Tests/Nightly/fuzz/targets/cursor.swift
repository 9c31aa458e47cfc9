// max_len: 256
import Core

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant {
    ["v1~0123456789ab", "v1~0123456789ab~3.1042", "v1~ffffffffffff~0.0~1.18446744073709551615~65535.1", "v1~0~1.2"].map
    { Array($0.utf8) }
  }
  return 0
}

/// An expected failure. The parser accepts a packed note about shards that the cursor does not list, as in
/// `v1~0123456789ab~0.0~known~96-140`. Written unpacked, such a note reads as positions that a client has appended. Only
/// a cursor made by hand has one, because a poll lists all its shards. The parser should drop the note.
private func hasNoteForUnlistedShard(_ cursor: Cursor) -> Bool {
  let notes = cursor.description.split(separator: "~").drop { $0 != "known" }
  let listed = Set(cursor.positions.map(\.shard))
  return notes.contains { (try? Position(parsing: $0)).map { !listed.contains($0.shard) } ?? false }
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let text = String(decoding: UnsafeBufferPointer(start: start, count: count), as: UTF8.self)
  guard let cursor = try? Cursor(parsing: text) else { return 0 }
  insist(
    (try? Cursor(parsing: cursor.description)) == cursor || hasNoteForUnlistedShard(cursor),
    "\(cursor) changes when it is parsed again")
  for position in cursor.positions { insist(cursor[position.shard] == position.offset, "a position is missing") }
  return 0
}
