internal import Core
internal import EdgeKit
internal import ShardAPI
internal import Streams

/// Limits the memory of the forks in progress on one event loop, for each owner. Limiting their number would not be
/// enough, because a short request can copy a lot of data.
final class ForkMemory {
  static let bytesPerOwner = 8 * StreamLimits.requestBytes

  private var used: [Bytes: Int] = [:]

  /// Returns whether the owner is within its limit afterwards.
  @discardableResult func add(_ bytes: Int, for owner: Bytes) -> Bool {
    let sum = used[owner, default: 0] + bytes
    used[owner] = sum > 0 ? sum : nil
    return sum <= ForkMemory.bytesPerOwner
  }
}

/// Collects the messages with which a fork begins: those up to its position, and then the first bytes or messages of
/// the next append.
final class ForkCopy: StreamSink {
  private static let pageBytes = 128 << 10

  let status: StreamStatus
  private(set) var origin: StreamOrigin
  private(set) var messages: [StreamMessage] = []
  /// What is left of the sub-offset.
  private(set) var missing: Int
  private let isJSON: Bool
  private let memory: ForkMemory
  private let owner: Bytes
  private var bytes = 0
  /// Whether the owner's forks in progress use too much memory.
  private(set) var isOverLimit = false
  private var isDone: Bool

  init(of status: StreamStatus, _ origin: StreamOrigin, for owner: Bytes, _ memory: ForkMemory) {
    self.owner = owner
    self.memory = memory
    self.status = status
    self.origin = origin
    missing = Int(origin.subOffset)
    isJSON = StreamFormat(status.properties?.contentType ?? Bytes()) == .json
    isDone = origin.position == .start && origin.subOffset == 0
  }

  deinit { memory.add(-bytes, for: owner) }

  var isTooLarge: Bool { messages.count > StreamLimits.messages || bytes > StreamLimits.requestBytes }
  var wantedBytes: Int { isDone || isTooLarge || isOverLimit ? 0 : Self.pageBytes }

  func add(_ record: RecordView) {
    guard !record.flags.contains(.noMessage), !EventType.isAnnouncement(record.type.bytes) else { return }
    let change = StreamChange(record)
    let position = status.position(of: record, change)
    let isLast = change?.isLast ?? true
    let flags = record.flags.intersection([.text, .json])
    if position <= origin.position {
      var message = StreamMessage(Bytes(copying: record.payload), flags: flags)
      message.isLast = isLast || position == origin.position
      message.inherited = position
      append(message)
      origin.inheritedCount += 1
      origin.inheritedEnd = position
      isDone = position == origin.position && missing == 0
    } else if isJSON, missing > 0 {
      append(StreamMessage(Bytes(copying: record.payload), flags: flags))
      missing -= 1
      isDone = missing == 0 || isLast
    } else {
      isDone = true
      guard missing > 0, missing <= record.payload.count else { return }
      append(StreamMessage(Bytes(copying: record.payload.slice(0..<missing)), isJSON: false))
      missing = 0
    }
  }

  private func append(_ message: StreamMessage) {
    messages.append(message)
    let size = RecordLayout.headerSize + message.payload.count
    bytes += size
    if !memory.add(size, for: owner) { isOverLimit = true }
  }
}
