public import Core
public import Feeds

// The body of one entry is u8 version, u16 count, then u8 kind and the fields of each command. Text is u16 length and UTF-8. A cursor is
// u64 cluster and u16 count, then u16 shard and u64 offset each. A session change is u32 length and the encoding of `Feeds`. Numbers are
// little-endian.

extension ShardCommand {
  public static let version: UInt8 = 1

  private enum Kind: UInt8 {
    case openConsumer = 1
    case acknowledge = 2
    case deleteConsumer = 3
    case forgetTopics = 4
    case session = 5
    case eraseDeleted = 6
    case openGroup = 16
    case acknowledgeGroup = 17
    case closeGroup = 18
    case extendGroupExpiry = 19
    case claimGroup = 20
    case removeOwned = 21
  }

  /// Appends the body of one entry that contains `commands`, without checking them. A leader uses `CommandEntry`.
  public static func encode(_ commands: [ShardCommand], into buffer: inout ByteBuffer) {
    precondition(commands.count <= maximumPerEntry, "too many commands for one entry")
    buffer.append(version)
    buffer.append(littleEndian: UInt16(commands.count))
    for command in commands { command.encode(into: &buffer) }
  }

  fileprivate func encode(into buffer: inout ByteBuffer) {
    switch self {
    case .openConsumer(let name, let filters, let cursor):
      buffer.append(Kind.openConsumer.rawValue)
      buffer.append(field: name)
      buffer.append(littleEndian: UInt16(clamping: filters.count))
      for filter in filters { buffer.append(field: filter.bytes) }
      buffer.append(cursor: cursor)
    case .acknowledge(let name, let cursor, let reset):
      buffer.append(Kind.acknowledge.rawValue)
      buffer.append(field: name)
      buffer.append(cursor: cursor)
      buffer.append(reset ? 1 : 0)
    case .deleteConsumer(let name):
      buffer.append(Kind.deleteConsumer.rawValue)
      buffer.append(field: name)
    case .forgetTopics(let first):
      buffer.append(Kind.forgetTopics.rawValue)
      buffer.append(littleEndian: first.value)
    case .eraseDeleted(let offset, let bytes):
      buffer.append(Kind.eraseDeleted.rawValue)
      buffer.append(littleEndian: offset.value)
      buffer.append(littleEndian: bytes)
    case .session(let change):
      buffer.append(Kind.session.rawValue)
      buffer.append(lengthPrefixed: change)
    case .openGroup(let group):
      buffer.append(Kind.openGroup.rawValue)
      buffer.append(group: group)
    case .acknowledgeGroup(let group, let ranges):
      buffer.append(Kind.acknowledgeGroup.rawValue)
      buffer.append(group: group)
      buffer.append(ranges: ranges)
    case .claimGroup(let group, let session, let offsets):
      buffer.append(Kind.claimGroup.rawValue)
      buffer.append(group: group)
      buffer.append(littleEndian: session)
      buffer.append(littleEndian: UInt16(clamping: offsets.count))
      for offset in offsets { buffer.append(littleEndian: offset.value) }
    case .removeOwned(let selection):
      buffer.append(Kind.removeOwned.rawValue)
      buffer.append(selection: selection)
    case .closeGroup(let group):
      buffer.append(Kind.closeGroup.rawValue)
      buffer.append(group: group)
    case .extendGroupExpiry(let group, let seconds):
      buffer.append(Kind.extendGroupExpiry.rawValue)
      buffer.append(group: group)
      buffer.append(littleEndian: seconds)
    }
  }

  /// Decodes what `encode` wrote. Checks all lengths and limits.
  public static func decode(_ bytes: UnsafeRawBufferPointer) throws(ShardStateError) -> [ShardCommand] {
    var reader = FieldReader<FormatError>(bytes.bytes)
    do {
      let found = try reader.u8()
      guard found == version else { throw ShardStateError.unknownCommandVersion(found) }
      let count = Int(try reader.u16())
      guard count <= maximumPerEntry else { throw ShardStateError.malformedCommand("too many commands in one entry: \(count)") }
      var commands: [ShardCommand] = []
      commands.reserveCapacity(count)
      for _ in 0..<count { commands.append(try decodeOne(&reader)) }
      guard reader.isAtEnd else { throw ShardStateError.malformedCommand("unexpected data after the last command") }
      return commands
    } catch let error as FormatError {
      throw .malformedCommand(error.reason)
    } catch let error as ShardStateError {
      throw error
    } catch {
      throw .malformedCommand("\(error)")
    }
  }

  fileprivate static func decodeOne(_ reader: inout FieldReader<FormatError>) throws -> ShardCommand {
    let number = try reader.u8()
    guard let kind = Kind(rawValue: number) else { throw ShardStateError.unknownCommand(number) }
    switch kind {
    case .openConsumer:
      return .openConsumer(name: try reader.consumerName(), filters: try reader.filters(), cursor: try reader.cursor())
    case .acknowledge:
      return .acknowledge(name: try reader.consumerName(), cursor: try reader.cursor(), reset: try reader.u8() != 0)
    case .deleteConsumer:
      return .deleteConsumer(name: try reader.consumerName())
    case .forgetTopics:
      return .forgetTopics(before: Offset(try reader.u64()))
    case .eraseDeleted:
      return .eraseDeleted(upTo: Offset(try reader.u64()), bytes: try reader.u64())
    case .session:
      return .session(try reader.lengthPrefixedSessionChange())
    case .openGroup:
      return .openGroup(try reader.group())
    case .acknowledgeGroup:
      return .acknowledgeGroup(try reader.group(), try reader.offsetRanges())
    case .claimGroup:
      let (group, session, count) = (try reader.group(), try reader.u64(), Int(try reader.u16()))
      guard count <= GroupLimits.offsets else { throw ShardStateError.malformedCommand("too many offsets in a claim: \(count)") }
      var offsets: [Offset] = []
      for _ in 0..<count { offsets.append(try reader.groupOffset()) }
      return .claimGroup(group, session: session, offsets)
    case .removeOwned:
      guard let selection = try reader.ownedSelection() else { throw ShardStateError.malformedCommand("invalid selection") }
      return .removeOwned(selection)
    case .closeGroup:
      return .closeGroup(try reader.group())
    case .extendGroupExpiry:
      return .extendGroupExpiry(try reader.group(), seconds: try reader.u32())
    }
  }
}

/// The body of an entry that a leader is about to append. It contains only commands that every replica can decode, and is small enough to be
/// replicated.
public struct CommandEntry: ~Copyable {
  /// An entry accepts no more commands when it has this size.
  public static let fullBytes = 256 << 10

  public private(set) var body = ByteBuffer(capacity: 256)
  public private(set) var count = 0

  public init() { ShardCommand.encode([], into: &body) }

  public var isFull: Bool { count == ShardCommand.maximumPerEntry || body.count >= Self.fullBytes }

  /// Adds the command, or returns why it cannot be stored. The decoder itself decides, so the two cannot disagree about a limit.
  public mutating func add(_ command: ShardCommand) -> ShardError? {
    let start = body.count
    command.encode(into: &body)
    if let reason = body.withUnsafeBytes({ Self.decodingProblem(UnsafeRawBufferPointer(rebasing: $0[start...])) }) {
      body.truncate(to: start)
      return .invalid(reason)
    }
    count += 1
    body.store(littleEndian: UInt16(count), at: 1)
    return nil
  }

  private static func decodingProblem(_ bytes: UnsafeRawBufferPointer) -> String? {
    var reader = FieldReader<FormatError>(bytes.bytes)
    do {
      _ = try ShardCommand.decodeOne(&reader)
      return reader.isAtEnd ? nil : "a list is too long"
    } catch {
      return (error as? FormatError)?.reason ?? "\(error)"
    }
  }
}
