import Core
import Testing

@Suite("Cursor")
struct CursorTests {
  static let cluster = ClusterID(0x5f0c_9a1b_e27d)

  private func cursor(_ positions: (Int, UInt64)...) -> Cursor {
    Cursor(cluster: CursorTests.cluster, positions: positions.map { Position(ShardID($0.0), Offset($0.1)) })
  }

  @Test("A cursor is written as version, cluster and positions in order of shard")
  func written() {
    #expect(cursor().description == "v1~5f0c9a1be27d")
    #expect(cursor((7, 1042), (3, 9)).description == "v1~5f0c9a1be27d~3.9~7.1042")
    #expect(Cursor(cluster: ClusterID(1)).description == "v1~000000000001")
  }

  @Test("Notes that were made for other filters are ignored")
  func notesOfOtherFilters() throws {
    let (a, b) = (try Filter("a"), try Filter("b/#"))
    var original = cursor((0, 7))
    original.setKnown([Position(ShardID(0), Offset(9))], for: [a, b])
    let read = try Cursor(parsing: original.description)
    #expect(read.known(for: [b, a, a]) == original.known)
    for others in [[a], [a, b, try Filter("c")]] { #expect(read.known(for: others).isEmpty) }
    #expect(ClientCursor(read).startOfAnyFilters == ClientCursor(read))
    #expect(
      try ClientCursor(parsing: "v1~5f0c9a1be27d~0.7~known:0.9").startOfAnyFilters == ClientCursor(cursor((0, 7))))
    #expect(try Cursor(decoding: read.encoded()).known.isEmpty)
  }

  @Test("Notes have names, and a list of positions in a note is packed like that of the cursor")
  func notes() throws {
    for text in ["~0.7~1.2~db-1-2-9~known:0.9:1.5~filters:1a2b3c4d", "~0.7~known:0-1KKKKK"] {
      #expect(try Cursor(parsing: "v1~5f0c9a1be27d" + text).description == "v1~5f0c9a1be27d" + text)
    }
  }

  @Test("A note with an unknown name is skipped", arguments: ["~later:1.5:x", "~later:", "~a:b~later:0-1B"])
  func unknownNote(text: String) throws {
    #expect(try Cursor(parsing: "v1~5f0c9a1be27d~0.7" + text) == cursor((0, 7)))
  }

  @Test(
    "A position that a client appends moves the cursor, whatever notes are before it",
    arguments: [
      "~1.2~known:1.50~filters:1~0.7", "~0.3~1.2~known:0.50:1.50~0.7", "~0-1ED~known:0-1zz~0.7", "~1.2~db-1-2-9~0.7",
    ])
  func appended(text: String) throws {
    #expect(try Cursor(parsing: "v1~5f0c9a1be27d" + text).withoutNotes == cursor((0, 7), (1, 2)))
  }

  @Test(
    "A cursor of 0.6.0 keeps its positions, and loses the notes that only suppress a gap",
    arguments: [
      "~0.7~1.2~known~0.50~1.50", "~0.7~1.2~known~0-1zz", "~0.7~1.2~known~1.50~due~0-800000001~0.0",
      "~1.2~known~1.50~due~0-800000001~0.7", "~0.3~1.2~known~0.50~1.50~due~0-800000001~0.0~0.7",
    ])
  func oldNotes(text: String) throws {
    #expect(try Cursor(parsing: "v1~5f0c9a1be27d" + text) == cursor((0, 7), (1, 2)))
  }

  @Test("Only a caller that asks for it gets a cursor among the current values", arguments: [":", "~"])
  func amongValues(separator: String) throws {
    let text = "v1~5f0c9a1be27d~0.7~values\(separator)0.3"
    #expect(try ClientCursor(parsing: text) == ClientCursor(cursor((0, 7)), lastValue: Position(ShardID(0), Offset(3))))
    #expect(throws: CursorError.self) { try ClientCursor(parsingAfterValues: text) }
  }

  @Test("A client's cursor gives the node only shards that exist")
  func checking() throws {
    let map = ShardMap(2)
    let idle = try ClientCursor(parsing: "v1~5f0c9a1be27d~0.7~9.0~known:0.8:900.5")
    #expect(idle.checked(against: map)?.description == "v1~5f0c9a1be27d~0.7~known:0.8")
    #expect(try ClientCursor(parsing: "v1~5f0c9a1be27d~0.7~2.1").checked(against: map) == nil)
    #expect(ClientPosition("2.1")?.checked(against: map) == nil)
    #expect(ClientPosition("1.1")?.checked(in: ShardID(0), of: map) == nil)
  }

  @Test("A cursor remembers the start of added filters only for those filters")
  func addedStart() throws {
    let (room, other) = (try Filter("room"), try Filter("other"))
    let start = ClientCursor(cursor((0, 3), (1, 0)), lastValue: Position(ShardID(1), Offset(2)))
    var written = ClientCursor(cursor((0, 7)))
    written.markAdding([room], continuingAt: start)
    let read = try ClientCursor(parsing: written.description)
    #expect(read == written && read.isAdding && !read.isAmongValues)
    #expect(read.start(ofAdded: [room]) == start)
    #expect(read.start(ofAdded: [room, other]) == nil)
  }

  @Test("The recipe of the manual leaves the notes bound to their filters", arguments: [0, 1])
  func notesAfterRecipe(shard: Int) throws {
    let (own, other) = (try Filter("a"), try Filter("b"))
    var noted = cursor((0, 3), (1, 3))
    noted.setKnown(cursor((0, 50), (1, 50)).positions, for: [own])
    let kept = noted.description.split(separator: "~").filter { !$0.hasPrefix("\(shard).") }
    let read = try Cursor(parsing: kept.joined(separator: "~") + "~\(shard).7")
    let untouched = 1 - shard
    #expect(read.withoutNotes == cursor((shard, 7), (untouched, 3)))
    #expect(read.known(for: [own]) == noted.known)
    #expect(read.known(for: [other]).isEmpty)
  }

  @Test("A written cursor can be parsed again", arguments: [31, 32, 33] as [UInt64])
  func roundTrip(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    for _ in 0..<500 {
      var original = Cursor(cluster: ClusterID(random.next()))
      for _ in 0..<random.below(20) {
        original[ShardID(random.below(65536))] = Offset(random.next() >> UInt64(random.below(64)))
      }
      let read = try Cursor(parsing: original.description)
      #expect(read == original, "seed \(seed)")
      #expect(original.description.utf8.allSatisfy { Array("0123456789abcdefv~.".utf8).contains($0) })
    }
  }

  @Test("Many positions are packed, and positions after them replace theirs")
  func packed() throws {
    let packed = cursor((2, 0), (3, 62), (4, 63), (6, 1), (7, 4094))
    #expect(packed.description == "v1~5f0c9a1be27d~2-2ABA_BAAAAC__")
    #expect(try Cursor(parsing: packed.description) == packed)
    #expect(try Cursor(parsing: "\(packed)~7.9~0.1") == cursor((0, 1), (2, 0), (3, 62), (4, 63), (6, 1), (7, 9)))
  }

  @Test(
    "Packing halves a cursor, and keeps it within the 8 KiB that proxies accept", arguments: [16, 256, 1024],
    [100_000, 4_000_000_000_000] as [UInt64])
  func length(shards: Int, offset: UInt64) throws {
    let cursor = Cursor(cluster: Self.cluster, positions: (0..<shards).map { Position(ShardID($0), Offset(offset)) })
    #expect(
      cursor.description.count <= min(7200, ("v1~5f0c9a1be27d" + cursor.positions.map { "~\($0)" }.joined()).count / 2))
    #expect(try Cursor(parsing: cursor.description) == cursor)
  }

  @Test("The largest possible cursor fits into the maximum length")
  func largest() throws {
    let positions = (0..<Cursor.maximumPositions).map { Position(ShardID(65535 - $0), Offset(.max)) }
    let cursor = Cursor(cluster: ClusterID(.max), positions: positions)
    #expect(cursor.description.utf8.count <= Cursor.maximumLength)
    #expect(try Cursor(parsing: cursor.description) == cursor)
  }

  @Test(
    "Text that is not a cursor is rejected with a hint",
    arguments: [
      "", "v1", "v1~", "v1~5f0c9a1be27", "v1~5f0c9a1be27dd", "v1~5f0c9a1be27g", "v1~5f0c9a1be27d~", "v1~5f0c9a1be27d~3",
      "v1~5f0c9a1be27d~3.", "v1~5f0c9a1be27d~.3", "v1~5f0c9a1be27d~3.4.5", "v1~5f0c9a1be27d~-1.4",
      "v1~5f0c9a1be27d~+1.4", "v1~5f0c9a1be27d~1.+4", "v1~5f0c9a1be27d~1.-4", "v1~5f0c9a1be27d~65536.1",
      "v1~5f0c9a1be27d~1.18446744073709551616", "v1~5f0c9a1be27d~3.1~3.2", "v1~5f0c9a1be27d~0-2B",
      "v1~5f0c9a1be27d~0-0B", "v1~5f0c9a1be27d~0-1", "v1~5f0c9a1be27d~0-1=", "v1~5f0c9a1be27d~65535-1BB",
      "v1~5f0c9a1be27d~0.1~1-1B", "v1~5f0c9a1be27d~~3.1", "v1~5f0c9a1be27d~3.1~", "v2~5f0c9a1be27d~3.1",
      "V1~5f0c9a1be27d", " v1~5f0c9a1be27d", "v1~5f0c9a1be27d ", "v1~5f0c9a1be27d~3.1 ", "v1~5f0c9a1be27d~٣.1",
      "v1~5f0c9a1be27d~0x3.1", "42", "5f0c9a1be27d~3.1", "v1-5f0c9a1be27d-3.1", "v1~+f0c9a1be27d~3.1",
      "v1~5f0c9a1be27d~3.1~word", "v1~5f0c9a1be27d~3.1~:x", "v1~5f0c9a1be27d~3.1~known:x", "v1~5f0c9a1be27d~filters:x",
    ])
  func malformed(text: String) {
    let error = #expect(throws: CursorError.self) { try Cursor(parsing: text) }
    #expect(error?.description.contains("a cursor looks like") == true)
  }

  @Test("A text that is too long, or has too many positions, is rejected")
  func tooLong() {
    #expect(throws: CursorError.self) { try Cursor(parsing: String(repeating: "9", count: Cursor.maximumLength + 1)) }
    let positions = (0...Cursor.maximumPositions).map { "~\($0).1" }.joined()
    #expect(throws: CursorError.self) { try Cursor(parsing: "v1~5f0c9a1be27d" + positions) }
  }

  @Test("A shard that is not in the cursor is at offset 0")
  func unnamed() {
    #expect(cursor((3, 9))[ShardID(4)] == .zero)
    #expect(cursor((3, 9))[ShardID(3)] == Offset(9))
  }

  @Test("Advancing to a message moves the position of its shard forwards, never backwards")
  func folding() {
    var cursor = cursor((3, 9))
    cursor.advance(to: Position(ShardID(3), Offset(12)))
    cursor.advance(to: Position(ShardID(3), Offset(10)))
    cursor.advance(to: Position(ShardID(1), Offset(5)))
    #expect(cursor.description == "v1~5f0c9a1be27d~1.5~3.12")
    cursor[ShardID(3)] = Offset(2)
    #expect(cursor[ShardID(3)] == Offset(2))
  }

  @Test(
    "Positions stay in order of shard, each shard once, in whatever order they are set",
    arguments: [41, 42] as [UInt64])
  func ordered(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var cursor = Cursor(cluster: CursorTests.cluster)
    var model: [Int: UInt64] = [:]
    for _ in 0..<1000 {
      let shard = random.below(64)
      let offset = UInt64(random.below(1000))
      cursor[ShardID(shard)] = Offset(offset)
      model[shard] = offset
    }
    #expect(
      cursor.positions == model.sorted { $0.key < $1.key }.map { Position(ShardID($0.key), Offset($0.value)) },
      "seed \(seed)")
  }
}
