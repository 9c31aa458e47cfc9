public import Core
public import JSON
public import Reading
internal import ShardAPI

/// Renders what several protocols have in common: cursors, and the JSON members of events.
public final class EventRenderer {
  /// The prefix `v1~CLUSTER` of every cursor.
  private let cursorPrefix: ByteBuffer
  private var cursorText = ByteBuffer()
  private var cursorPositions: [Position] = []
  /// The messages of a batch have the same time, which is formatted once.
  private var lastTime: WallTime?
  private var lastTimestamp = ByteBuffer()
  package var shardMap: ShardMap { didSet { inherited = shardMap.all.map(shardMap.inherited) } }
  /// A copy of `shardMap.inherited` for each shard. With it, rendering a new message does not touch the map, whose
  /// reference counts all event loops would contend for.
  private var inherited: [Offset]
  private var job: (attempt: Int, releases: Int)?
  /// The current time by the clock of a record's shard. Without a clock, no time has passed.
  package var clock: (RecordView, ShardID) -> WallTime = { record, _ in record.time }

  package init(cluster: ClusterID, shardMap: ShardMap) {
    self.shardMap = shardMap
    inherited = shardMap.all.map(shardMap.inherited)
    var buffer = ByteBuffer(capacity: 16)
    Cursor.writePrefix(cluster, into: &buffer)
    cursorPrefix = buffer
  }

  @inline(__always) private func inheritedOffset(of shard: ShardID) -> Offset {
    shard.index < inherited.count ? inherited[shard.index] : .zero
  }

  // MARK: Cursors

  /// Returns a cursor. By default it omits shards at offset 0, because a missing shard means the same. The cursor at
  /// the start of a subscription contains all shards: a client that merges several cursors must be able to distinguish
  /// a shard without messages so far from one that it does not read.
  public func text(of offsets: [Position], namingAll: Bool = false) -> Bytes {
    let isBeforeSplit = offsets.contains { $0.offset < inheritedOffset(of: $0.shard) }
    let positions = isBeforeSplit ? shardMap.cursorPositions(offsets) : offsets
    var buffer = ByteBuffer(capacity: 64)
    buffer.append(contentsOf: cursorPrefix)
    Cursor.write(namingAll ? positions : positions.filter { $0.offset > .zero }, into: &buffer)
    return buffer.freeze()
  }

  /// Returns the cursor that is sent with a message. It is valid until the next call.
  @inline(__always) package func cursor(shards count: Int, _ position: (Int) -> Position) -> UnsafeRawBufferPointer {
    cursorText.removeAll()
    cursorText.append(contentsOf: cursorPrefix)
    if count == 1 {
      let position = position(0)
      if position.offset > .zero { Cursor.write(position.shard, position.offset, into: &cursorText) }
    } else {
      cursorPositions.clear()
      var isBeforeSplit = false
      for index in 0..<count {
        let position = position(index)
        if position.offset > .zero { cursorPositions.append(position) }
        if position.offset < inheritedOffset(of: position.shard) { isBeforeSplit = true }
      }
      if isBeforeSplit {
        cursorPositions = shardMap.cursorPositions((0..<count).map(position)).filter { $0.offset > .zero }
      }
      Cursor.write(cursorPositions, into: &cursorText)
    }
    return UnsafeRawBufferPointer(start: cursorText.readPointer, count: cursorText.count)
  }

  package func cursor(_ positions: [Position]) -> UnsafeRawBufferPointer {
    cursor(shards: positions.count) { positions[$0] }
  }

  public func appendCursor(_ positions: [Position], into buffer: inout ByteBuffer) { buffer.append(cursor(positions)) }

  /// Adds `origins`, if a shard has split: the position at which each of these shards, their ancestors and the newest
  /// shard began. Only clients that combine cursors or move them back need it.
  public func addOrigins(of positions: [Position], to json: inout JSONBuilder) {
    guard inherited.last != .zero else { return }
    let shards = Set(positions.flatMap { shardMap.ancestry(of: $0.shard) } + [ShardID(shardMap.count - 1)])
    json.object("origins") { json in
      for shard in shards.sorted() {
        guard let split = shardMap.origin(of: shard), split.offset > .zero else { continue }
        json.member(named: "\(shard.index)", Position(split.parent, split.offset).description)
      }
    }
  }

  // MARK: Events

  /// Adds the members `attempt` and `releases` to the first event that `render` produces, in whichever format. A message
  /// that closes its topic is two events, but only one job for a worker.
  public func adding(attempt: Int, releases: Int, _ render: () -> Void) {
    job = (attempt, releases)
    render()
    job = nil
  }

  /// Appends an event as an object, on one line.
  public func appendEvent(_ kind: EventKind, _ record: RecordSpan, _ shard: ShardID, into buffer: inout ByteBuffer) {
    buffer.appendObject { addEvent(kind, record, shard, to: &$0) }
  }

  /// Adds the members of an event. Without `withData`, the caller sends the payload in another way.
  public func addEvent(
    _ kind: EventKind, _ record: RecordSpan, _ shard: ShardID, withData: Bool = true, to json: inout JSONBuilder
  ) {
    let flags = record.flags
    let payload = record.payload
    json.member("topic", text: record.topic)
    addPosition(shard, record.offset, record.time, to: &json)
    if let job {
      json.member("attempt", job.attempt)
      if job.releases > 0 { json.member("releases", job.releases) }
      self.job = nil
    }
    if flags.contains(.sender) { json.member("sender", text: record.sender) }
    // The event that follows a closing message does not repeat its properties.
    if MessageProperties.areIn(record.view), kind != .closed || flags.contains(.noMessage) {
      json.members(ofPropertiesIn: record.view)
    }
    if kind == .removed, let removal = MessageRemoval(in: record.view) {
      let position = shardMap.position(shard, removal.offset).description
      json.object("properties") { json in
        json.member("removed", position)
        json.member("cleared", "true")
      }
    }
    if let type = kind.reservedType { return json.plainText("type") { $0.append(type) } }
    if !record.type.isEmpty { json.member("type", text: record.type) }
    if !record.contentType.isEmpty { json.member("datacontenttype", text: record.contentType) }
    if flags.contains(.retain) { json.member("retain", true) }
    if kind == .currentValue { json.member("retained", true) }
    if let timeToLive = remainingTimeToLive(of: record.view, shard) { json.member("ttl", timeToLive) }
    guard withData else { return }
    if flags.contains(.json) {
      json.value("data") { $0.append(compacting: payload) }
    } else if record.hasBinaryPayload {
      json.plainText("data_base64") { Base64.append(encoded: payload, into: &$0) }
    } else {
      json.member("data", text: payload)
    }
  }

  /// A text such as `29950ms`, which a publisher can send again. Nil if the message does not expire.
  public func remainingTimeToLive(of record: RecordView, _ shard: ShardID) -> String? {
    let whole = Int64(record.timeToLiveMilliseconds)
    guard whole > 0 else { return nil }
    let age = clock(record, shard).milliseconds - record.time.milliseconds
    return "\(min(whole, max(1, whole - age)))ms"
  }

  /// Appends `{"topic","cursor","position","time","duplicate"}`, or `{"topic","stored","time"}` for the offset 0.
  public func appendPublished(
    _ topic: RawSpan, _ shard: ShardID, _ offset: Offset, _ time: WallTime, isDuplicate: Bool,
    into buffer: inout ByteBuffer
  ) {
    buffer.appendObject { json in
      json.member("topic", text: topic)
      guard offset > .zero else { return addPosition(shard, offset, time, to: &json) }
      var position = 0..<0
      json.plainText("cursor") { text in
        text.append(contentsOf: cursorPrefix)
        // The cursor ends with a separator and the position.
        let start = text.count + 1
        Cursor.write(shard, offset, into: &text)
        position = start..<text.count
      }
      json.plainText("position") { $0.append(copyOf: position) }
      json.plainText("time") { appendTimestamp(time, into: &$0) }
      json.member("duplicate", isDuplicate)
    }
  }

  /// Adds the members `position` and `time`. An unstored message has `stored` instead of a position.
  public func addPosition(_ shard: ShardID, _ offset: Offset, _ time: WallTime, to json: inout JSONBuilder) {
    if offset == .zero {
      json.member("stored", false)
    } else {
      let author = offset > inheritedOffset(of: shard) ? shard : shardMap.position(shard, offset).shard
      json.plainText("position") { text in
        text.append(decimal: UInt64(author.value))
        text.append(UInt8(ascii: "."))
        text.append(decimal: offset.value)
      }
    }
    json.plainText("time") { appendTimestamp(time, into: &$0) }
  }

  @inline(__always) private func appendTimestamp(_ time: WallTime, into buffer: inout ByteBuffer) {
    if time != lastTime {
      lastTime = time
      lastTimestamp.removeAll()
      lastTimestamp.append(timestamp: time)
    }
    buffer.append(contentsOf: lastTimestamp)
  }
}

extension JSONBuilder {
  public mutating func members(of gap: SubscriptionGap) {
    member("reason", gap.reason.rawValue)
    member("from", gap.from)
    member("to", gap.to)
    if let skipped = gap.skipped { value("skipped") { $0.append(decimal: skipped) } }
    array("topics", of: gap.filters.map(\.description))
    if gap.isExplained { member("explained", true) }
  }
}
