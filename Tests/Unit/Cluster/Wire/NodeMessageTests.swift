import Consumers
import Core
import MQTTSessions
import Placement
import Presence
import Raft
import Replica
import ShardAPI
import ConsumerGroups
import Streams
import TestSupport
import Testing

@testable import Wire

@Suite("Messages between nodes")
struct NodeMessageTests {
  static let seeds = seedsToRun([1, 0x7469_6469_6e67, 99])

  /// The meaning of a message as text. Records and pieces are represented by their bytes, regardless of how they are
  /// split.
  static func meaning(_ message: NodeMessage) -> String {
    switch message {
    case .request(let shard, let request):
      return
        "\(shard) \(request.edge) \(request.epoch) \(request.ticket) \(request.account) \(request.attempt) \(meaning(request.operation))"
    case .sharedPush(let shared):
      var pushes: [String] = []
      shared.forEach { pushes.append(meaning(.reply(edge: $0, $1))) }
      return "\(pushes)"
    case .reply(let edge, .push(var push)):
      push.pieces = [Bytes(push.pieces.flatMap(\.array))]
      return "\(edge) \(push.shard) \(push.upTo) \(push.pieces[0].array)"
    case .reply(let edge, .unstored(let push)):
      return "\(edge) unstored \(push.shard) \(push.upTo) \(push.pieces.flatMap(\.array))"
    case .reply(let edge, .read(let reply)):
      guard case .success(var page) = reply.result else { return "\(message)" }
      let bytes = page.pieces.flatMap(\.array)
      page.pieces = []
      return "\(edge) \(reply.shard) \(reply.ticket) \(page) \(bytes)"
    case .reply(let edge, .history(let reply)):
      guard case .success(let records) = reply.result else { return "\(message)" }
      return "\(edge) \(reply.shard) \(reply.ticket) \(records.map(\.array))"
    case .replica(let shard, .raft(.append(let append), let session)):
      return "\(shard) \(session) \(append.entries.array) \(append.previous)"
    case .gossipRequest(let ticket, let bytes), .statusRequest(let ticket, let bytes),
      .statusReply(let ticket, let bytes):
      return "\(message.kind) \(ticket) \(bytes.array)"
    case .shardMap(let map): return "map \(map.splits) \(map.isComplete)"
    case .settings(let settings): return "settings \(settings.bytes.array)"
    case .question(let question):
      let route = "\(question.reply(.failure))"
      switch question.content {
      case .question(let tag, let bytes): return "\(route) question \(tag) \(bytes.array)"
      case .answer(let loops, let bytes): return "\(route) answer \(loops) \(bytes.array)"
      case .failure: return route
      }
    case .gossipReply(let ticket, let bytes): return "\(ticket) \(String(describing: bytes?.array))"
    case .replica(let shard, .raft(.snapshotChunk(let chunk), _)):
      return "\(shard) \(chunk.mark) \(chunk.position) \(chunk.isLast) \(chunk.bytes.array)"
    case .reply(_, .owned(let reply)):
      guard case .success(let page) = reply.result else { return "\(message)" }
      return "\(page.removed) \(page.hasMore) \(page.items.map { "\($0.id.array) \($0.consumer.hashValue)" })"
    case .reply(let edge, let reply):
      guard case .feature(let feature) = reply else { return "\(message)" }
      let forms: [Any?] = [
        ConsumerReply(reply), SessionReply(reply), FeatureAnswer<PresenceAnswer>(reply),
        reply.pushed(as: PresencePush.self)?.value,
        FeatureAnswer<GroupAnswer>(reply),
        reply.pushed(as: GroupPush.self).map { ($0.value, $0.pieces.flatMap(\.array)) }, SessionNotice(reply),
        FeatureAnswer<StreamAnswer>(reply),
      ]
      #expect(forms.count { $0 != nil } == 1)
      return "\(edge) \(fields(forms)) \(fields(feature.stamp as Any))"
    default: return "\(message)"
    }
  }

  private static func meaning(_ operation: ShardRequest.Operation) -> String {
    switch operation {
    case .publish(let batch):
      "\(batch.entries) \(batch.predecessorKeys.map(\.array)) \(batch.records.withUnsafeBytes { [UInt8]($0) })"
    case .awaitsEndOfEpoch: "awaitsEnd"
    case .withdrawal: "withdrawal"
    case .unstored(let records): "\(records.array)"
    case .interest(let change): "\(change.add.map(\.description)) \(change.remove.map(\.description)) \(change.seen)"
    case .read(let read): "\(read.filters.map(\.description)) \(read.start) \(read.maximumBytes)"
    case .history(let history): "\(history.topic) \(String(describing: history.before)) \(history.limit)"
    case .owned(.list(let selection, let after, let limit)): "\(selection.hashValue) \(after.array) \(limit)"
    case .owned(.remove(let selection)): "\(selection.hashValue)"
    case .feature(let request):
      switch request.feature {
      case .consumers: fields(try! request.message.decode(as: ConsumerOperation.self))
      case .sessions: fields(try! request.message.decode(as: SessionOperation.self))
      case .presence: fields(try! request.message.decode(as: PresenceOperation.self))
      case .streams: fields(try! request.message.decode(as: StreamLookup.self))
      default: fields(try! request.message.decode(as: GroupRequest.self))
      }
    }
  }

  /// All fields of a value, with the contents of its bytes.
  private static func fields(_ value: Any) -> String {
    let children = Mirror(reflecting: value).children
    if type(of: value) == Bytes.self { return "\((value as! Bytes).array)" }
    if children.isEmpty || type(of: value) == Topic.self || type(of: value) == Filter.self { return "\(value)" }
    return "\(children.map { "\($0.label ?? ""): " + fields($0.value) }.joined(separator: ", "));"
  }

  @Test("Messages of every kind survive encoding", arguments: seeds)
  func roundTrip(seed: UInt64) throws {
    print("seed \(seed)")
    var source = MessageSource(seed: seed)
    var kinds: Set<WireKind> = []
    for _ in 0..<20 {
      for message in source.allForms() {
        kinds.insert(message.kind)
        let bytes = try encoded(message)
        let other = try decoded(bytes).get()
        #expect(Self.meaning(other) == Self.meaning(message))
        #expect(try encoded(other) == bytes)
        #expect(other.lane == message.lane && other.shard == message.shard && other.kind == message.kind)
      }
    }
    #expect(kinds == Set(WireKind.allCases))
  }

  @Test("A withdrawal stays behind its read")
  func withdrawal() {
    let read = ShardRequest.Operation.read(ReadRequest(filters: [], start: .earliest, maximumBytes: 1))
    let messages = [read, .withdrawal].map {
      NodeMessage.request(ShardID(0), ShardRequest(edge: EdgeLoopID(1), ticket: Ticket(1), $0))
    }
    #expect(messages[0].lane == messages[1].lane)
  }

  @Test("The frames with which two releases refuse each other keep their meaning")
  func formatSamples() throws {
    var source = MessageSource(seed: 1)
    let messages = (0..<8).flatMap { _ in source.allForms() }
    var samples = try FormatSamples("links")
    for kind in WireKind.allCases {
      try samples.check("\(kind)", examples: messages.filter { $0.kind == kind }.map { Bytes(try encoded($0)) }) {
        let message = try NodeMessage(decoding: $0)
        var fields: Any = message
        // Samples do not look into objects.
        if case .request(_, let request) = message, case .publish(let batch) = request.operation {
          fields = (message, batch.entries)
        }
        return (fields, Bytes(try encoded(message)))
      }
    }
    try samples.finish()
  }

  @Test("A truncated message is refused, and so is one with extra data", arguments: seeds)
  func cut(seed: UInt64) throws {
    print("seed \(seed)")
    var source = MessageSource(seed: seed)
    for message in source.allForms() {
      let whole = try encoded(message)
      for count in whole.indices {
        #expect(decoded(Array(whole[..<count])).failure == .truncated, "\(message.kind) cut to \(count)")
        // The same bytes with a matching length field.
        if count >= WireFrame.headerSize { expectRejectedOrStable(resized(Array(whole[..<count]))) }
      }
      #expect(decoded(whole + [0]).failure == .trailingBytes)
      expectRejectedOrStable(resized(whole + [0]))
    }
  }

  @Test("A message with an altered byte is refused, or is another valid message", arguments: seeds)
  func flipped(seed: UInt64) throws {
    print("seed \(seed)")
    var source = MessageSource(seed: seed)
    for message in source.allForms() {
      let whole = try encoded(message)
      for at in whole.indices {
        for flip in [UInt8(1), 0x80, 0xff] {
          var bytes = whole
          bytes[at] ^= flip
          expectRejectedOrStable(bytes)
        }
      }
    }
  }

  @Test("Any mixture of bytes is decoded as a message or refused", arguments: seeds)
  func mutated(seed: UInt64) throws {
    print("seed \(seed)")
    var source = MessageSource(seed: seed)
    let all = try source.allForms().map { message in try encoded(message) }
    var random = SeededGenerator(seed: seed)
    var accepted = 0
    for _ in 0..<10_000 {
      var bytes = all[random.below(all.count)]
      for _ in 0..<1 + random.below(4) {
        switch random.below(5) {
        case 0 where bytes.count > 8: bytes[4 + random.below(bytes.count - 4)] = UInt8(random.below(256))
        case 1 where bytes.count > 9: bytes.removeLast(random.below(bytes.count - 8))
        case 2: bytes += all[random.below(all.count)].prefix(random.below(40))
        case 3 where bytes.count > 16:
          let at = 8 + random.below(bytes.count - 12)
          for place in at..<at + 4 { bytes[place] = random.below(2) == 0 ? 0xff : 0 }
        default: bytes.insert(UInt8(random.below(256)), at: random.below(bytes.count + 1))
        }
      }
      if expectRejectedOrStable(resized(bytes)) { accepted += 1 }
    }
    #expect(accepted > 100)
  }

  @Test("A count that is too large for its message is refused before memory is allocated")
  func counts() throws {
    var source = MessageSource(seed: 3)
    // The positions of the counts, after the header, the part and the fields before them.
    let batch = try encoded(.request(ShardID(1 as UInt16), .publish(source.batch(2), from: EdgeLoopID(1))))
    let results = try encoded(.reply(edge: EdgeLoopID(1), .published(ShardID(1 as UInt16), [])))
    let beats = try encoded(.heartbeats([]))
    for (whole, at) in [(batch, 31), (results, 13), (beats, 8)] {
      for (count, refusal) in [(UInt32.max, WireError.tooMany), (UInt32(WireLimits.heartbeats), .truncated)] {
        var bytes = whole
        withUnsafeBytes(of: count.littleEndian) { for place in 0..<4 { bytes[at + place] = $0[place] } }
        #expect(decoded(bytes).failure == refusal)
      }
    }
  }

  @Test("A read can have all filters of an MQTT session, and a reply all results of a commit")
  func longLists() throws {
    let shard = ShardID(1 as UInt16)
    let edge = EdgeLoopID(1)
    let read = ReadRequest(filters: try (0..<10_000).map { try Filter("t/\($0)/#") }, start: .earliest, maximumBytes: 1)
    let results = [PublishResult](
      repeating: PublishResult(ticket: Ticket(1), outcome: .refused(.overloaded)), count: 70_000)
    for message in [
      NodeMessage.request(shard, ShardRequest(edge: edge, ticket: Ticket(1), .read(read))),
      .reply(edge: edge, .published(shard, results)),
    ] {
      let bytes = try encoded(message)
      #expect(try encoded(NodeMessage(decoding: Bytes(bytes))) == bytes)
    }
  }

  @Test("The encoder refuses a message beyond a limit and appends nothing")
  func bounds() throws {
    let shard = ShardID(1 as UInt16)
    let filter = try Filter("a")
    let change = ShardRequest(
      edge: EdgeLoopID(1), ticket: Ticket(1),
      .interest(InterestChange(add: [Filter](repeating: filter, count: WireLimits.filters + 1), remove: [])))
    let longName = String(repeating: "n", count: Consumer.maximumNameLength + 1)
    let long = ShardRequest(edge: EdgeLoopID(1), ticket: Ticket(1), .consumer(.show(name: longName)))
    let read = ShardRequest(
      edge: EdgeLoopID(1), ticket: Ticket(1), .read(ReadRequest(filters: [], start: .last(-1), maximumBytes: 1)))
    let group = GroupName(name: Bytes("g"), filter: filter)
    func share(_ operation: GroupOperation, _ group: GroupName) -> NodeMessage {
      .request(shard, ShardRequest(edge: EdgeLoopID(1), ticket: Ticket(1), .group(group, operation)))
    }
    let longGroup = GroupName(name: Bytes([UInt8](repeating: 97, count: GroupLimits.nameBytes + 1)), filter: filter)
    let manyOffsets = [Offset](repeating: Offset(1), count: GroupLimits.offsets + 1)
    let vote = ShardHeartbeat(shard: shard, message: .raft(.timeoutNow(term: 1), incarnation: 1))
    let cases: [(NodeMessage, WireError)] = [
      (.request(shard, change), .tooMany), (.request(shard, long), .tooLong),
      (.request(shard, read), .outOfBounds), (.heartbeats([vote]), .contradiction),
      (.statusRequest(ticket: 1, Bytes([UInt8](repeating: 0, count: WireLimits.status + 1))), .tooLong),
      (share(.acknowledge([]), longGroup), .tooLong), (share(.acknowledge(manyOffsets), group), .tooMany),
      (share(.join(GroupMembership(members: 1, credit: GroupLimits.credit + 1)), group), .outOfBounds),
      (.replica(ShardID(WireLimits.shards), .repair(.request(incident: 1))), .outOfBounds),
    ]
    for (message, refusal) in cases {
      var buffer = ByteBuffer()
      buffer.append(UInt8(7))
      #expect(throws: refusal) { try message.encode(into: &buffer) }
      #expect(buffer.count == 1)
    }
    #expect(throws: WireError.tooLong) { try encoded(.ping(stamp: 1), limit: 15) }
  }

  @Test("A text for people that is too long is truncated at a character boundary")
  func longText() throws {
    let text = String(repeating: "ä", count: 600)
    guard case .disconnect(let disconnect) = try decoded(encoded(.disconnect(NodeDisconnect(.draining, text)))).get()
    else {
      Issue.record("expected a disconnect message")
      return
    }
    #expect(disconnect.text == String(repeating: "ä", count: 512))
  }

  @Test("Unknown kinds, lanes and versions are refused, and the error names them")
  func unknown() throws {
    var ping = try encoded(.ping(stamp: 1))
    ping[4] = 99
    #expect(decoded(ping).failure == .unknownKind(99))
    ping[4] = 3
    ping[5] = 3
    #expect(decoded(ping).failure == .unknownLane(3))
    ping[5] = 1
    #expect(decoded(ping).failure == .contradiction)
    var source = MessageSource(seed: 5)
    var hello = try encoded(.hello(source.hello()))
    hello[12] = 2
    #expect(decoded(hello).failure == .unknownVersion(2))
    hello[8] = 0x47
    #expect(decoded(hello).failure == .notTidings)
    var vote = try encoded(.replica(ShardID(1 as UInt16), .raft(.timeoutNow(term: 1), incarnation: 1)))
    vote[13] = 2
    #expect(decoded(vote).failure == .raft(.unknownVersion(2)))
    var message = try encoded(.formation(.confirm(ClusterID(1))))
    message[8] = 77
    #expect(decoded(message).failure == .unknownPart(77))
  }

  @Test("An order with a step for another shard is refused")
  func foreignStep() throws {
    let order = try encoded(.order(ShardID(1), .step(.remove(ShardID(2), NodeID(3)))))
    #expect(decoded(order).failure == .contradiction)
  }

  @Test("Damaged records are refused, and so are unstamped records with inconsistent lengths")
  func records() throws {
    var source = MessageSource(seed: 8)
    let shard = ShardID(1 as UInt16)
    let row = source.records(2, from: 5)
    let push = try encoded(
      .reply(edge: EdgeLoopID(1), .push(FeedPush(shard: shard, pieces: [row], upTo: Offset(9)))))
    for at in push.count - row.count..<push.count {
      var bytes = push
      bytes[at] ^= 0x40
      #expect(decoded(bytes).failure == .damagedRecords, "byte \(at)")
    }
    let early = try encoded(
      .reply(edge: EdgeLoopID(1), .push(FeedPush(shard: shard, pieces: [row], upTo: Offset(5)))))
    #expect(decoded(early).failure == .contradiction)
    let back = try encoded(
      .reply(
        edge: EdgeLoopID(1),
        .push(FeedPush(shard: shard, pieces: [source.records(1, from: 6), row], upTo: Offset(9)))))
    #expect(decoded(back).failure == .contradiction)
    let group = GroupPush.assigned(.blank, gap: nil)
    var given = try encoded(.reply(edge: EdgeLoopID(1), .push(group, pieces: [row], from: shard)))
    given[given.count - 1] ^= 0x40
    #expect(decoded(given).failure == .damagedRecords)
    let batch = source.batch(2)
    let publish = try encoded(.request(shard, .publish(batch, from: EdgeLoopID(1))))
    let first = publish.count - batch.records.count
    for at in [
      first, first + 8, first + RecordLayout.topicLength, first + RecordLayout.keyLength,
      first + RecordLayout.payloadLength,
    ] {
      var bytes = publish
      bytes[at] &+= 1
      #expect(decoded(bytes).failure == .damagedRecords, "byte \(at)")
    }
    var wild = publish
    wild[first + RecordLayout.headerSize] = UInt8(ascii: "#")
    #expect(decoded(wild).failure == .malformedTopic)
  }

  @Test("Records, entries and pieces of snapshots are not copied")
  func shares() throws {
    var source = MessageSource(seed: 9)
    let row = source.records(3, from: 5)
    let bytes = Bytes(
      try encoded(
        .reply(edge: EdgeLoopID(1), .push(FeedPush(shard: ShardID(1 as UInt16), pieces: [row], upTo: Offset(9))))))
    guard case .reply(_, .push(let push)) = try NodeMessage(decoding: bytes) else {
      Issue.record("no push")
      return
    }
    #expect(push.pieces.count == 1 && push.pieces[0].readPointer == bytes.readPointer + (bytes.count - row.count))
  }

  @Test("A long push is split into several, each up to the record before the next one")
  func parts() throws {
    var source = MessageSource(seed: 10)
    let pieces = [source.records(5, from: 1), source.records(1, from: 9), source.records(4, from: 11)]
    let push = FeedPush(shard: ShardID(2 as UInt16), pieces: pieces, upTo: Offset(50))
    for limit in [1, 150, 300, 400, 100_000] {
      let parts = push.parts(ofAtMost: limit)
      #expect(parts.flatMap { $0.pieces.flatMap(\.array) } == pieces.flatMap(\.array))
      #expect(parts.last?.upTo == Offset(50))
      #expect(zip(parts, parts.dropFirst()).allSatisfy { $0.upTo < $1.upTo })
      for part in parts {
        let bytes = part.pieces.reduce(0) { $0 + $1.count }
        #expect(bytes > 0 && (bytes <= limit || limit == 1))
        #expect(decoded(try encoded(.reply(edge: EdgeLoopID(1), .push(part)))).failure == nil)
      }
      if limit == 1 { #expect(parts.count == 10) }
      if limit == 100_000 { #expect(parts.count == 1) }
    }
  }
}

/// The same bytes with a length field that matches their number.
private func resized(_ bytes: [UInt8]) -> [UInt8] {
  guard bytes.count >= 4 else { return bytes }
  var bytes = bytes
  withUnsafeBytes(of: UInt32(bytes.count).littleEndian) { for place in 0..<4 { bytes[place] = $0[place] } }
  return bytes
}

/// Expects that the bytes are refused, or are a message that is encoded as the same bytes again.
@discardableResult
private func expectRejectedOrStable(_ bytes: [UInt8], _ location: SourceLocation = #_sourceLocation) -> Bool {
  guard case .success(let message) = decoded(bytes) else { return false }
  // The first four bytes are the length.
  let isStable = (try? encoded(message))?.dropFirst(4).equalsWithoutAdditions(bytes.dropFirst(4)) ?? false
  #expect(isStable, "\(message.kind)", sourceLocation: location)
  return true
}

extension Result {
  var failure: Failure? {
    if case .failure(let failure) = self { failure } else { nil }
  }
}
