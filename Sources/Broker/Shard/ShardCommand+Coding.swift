public import Core
public import FeatureKit
public import ShardAPI

extension ShardCommand: Coded {
  public static let blanks: [Self] = [
    .forgetTopics(before: .zero), .eraseDeleted(upTo: .zero, bytes: 0), .removeOwned(.blank), .feature(.blank, .blank),
    .limitMemory(.blank), .useSettings(.blank), .split(.blank), .useRules(.blank), .count(.blank), .expire, .recount,
    .doubtTime(since: .blank), .trustTime, .eraseExpired(.blank),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .forgetTopics(let first): c.kind(0, .forgetTopics(before: c.value(first)))
    case .eraseDeleted(let offset, let bytes): c.kind(1, .eraseDeleted(upTo: c.value(offset), bytes: c.number(bytes)))
    case .removeOwned(let selection): c.kind(2, .removeOwned(c.value(selection)))
    case .feature(let tag, let command, let isForServer, let anonymousAccount):
      c.kind(
        3,
        .feature(
          c.value(tag), c.value(command), isForServer: c.flag(isForServer),
          anonymousAccount: c.anonymousAccount(anonymousAccount)))
    case .limitMemory(let memory): c.kind(4, .limitMemory(c.value(memory)))
    case .useSettings(let settings): c.kind(5, .useSettings(c.value(settings)))
    case .split(let split): c.kind(Self.splitKind, .split(c.value(split)))
    case .useRules(let rules): c.kind(7, .useRules(c.value(rules)))
    case .count(let census): c.kind(8, .count(c.value(census)))
    case .expire: c.kind(9, self)
    case .recount: c.kind(10, self)
    case .doubtTime(let since): c.kind(11, .doubtTime(since: WallTime(milliseconds: c.number(since.milliseconds))))
    case .trustTime: c.kind(12, self)
    case .eraseExpired(let filter): c.kind(13, .eraseExpired(c.value(filter)))
    }
  }
}

// The body of one entry is u8 version, u16 count, and the commands.

extension ShardCommand {
  public static let version: UInt8 = 1
  fileprivate static let headerSize = 3
  private static let splitKind: UInt8 = 6

  static func beginsWithSplit(_ body: UnsafeRawBufferPointer) -> Bool {
    body.count > headerSize && body.bytes.byte(at: headerSize) == splitKind
  }

  /// Whether the body of an entry can have the name of a topic, of a user, or of something that a user has created.
  public static func mayHaveNames(_ body: UnsafeRawBufferPointer) -> Bool {
    let commands: [ShardCommand]
    do throws(ShardStateError) { commands = try decode(body) } catch { return true }
    return commands.contains { command in
      switch command {
      case .feature, .removeOwned, .eraseExpired, .useSettings, .useRules, .count, .split: true
      case .forgetTopics, .eraseDeleted, .limitMemory, .expire, .recount, .doubtTime, .trustTime: false
      }
    }
  }

  /// Decodes the body of an entry. The commands of features remain encoded.
  public static func decode(_ bytes: UnsafeRawBufferPointer) throws(ShardStateError) -> [ShardCommand] {
    if let found = bytes.first, found != version { throw .unknownCommandVersion(found) }
    guard bytes.count >= headerSize else { throw ShardStateError(.truncated) }
    let count = Int(bytes.bytes.littleEndian(UInt16.self, at: 1))
    guard count <= maximumPerEntry else { throw .malformedCommand("too many commands in one entry: \(count)") }
    var commands = [ShardCommand]()
    var position = headerSize
    do throws(CodingError) {
      for _ in 0..<count {
        let (command, length) = try Coder.decodeFirst(
          Self.self, from: bytes.bytes.extracting(position...))
        commands.append(command)
        position += length
      }
    } catch { throw ShardStateError(error) }
    guard position == bytes.count else { throw ShardStateError(.trailingBytes) }
    return commands
  }

  /// The same command with its feature's part decoded, so that applying it cannot fail.
  func decoded(for tables: FeatureTables) throws(ShardStateError) -> ShardCommand {
    switch self {
    case .feature(let tag, let command, let isForServer, let anonymousAccount):
      guard let index = tables.index(of: tag) else { throw .unknownFeature(tag) }
      do throws(CodingError) {
        return .feature(
          tag, try tables[index].decode(command: command), isForServer: isForServer, anonymousAccount: anonymousAccount)
      } catch {
        throw ShardStateError(error)
      }
    case .forgetTopics, .eraseDeleted, .removeOwned, .limitMemory, .useSettings, .split, .useRules, .count, .expire,
      .recount, .doubtTime, .trustTime, .eraseExpired:
      return self
    }
  }
}

extension ShardStateError {
  fileprivate init(_ error: CodingError) {
    if case .unknownKind(let kind) = error {
      self = .unknownCommand(kind)
    } else {
      self = .malformedCommand("\(error)")
    }
  }
}

/// The body of an entry that a leader is about to append. It contains only commands that every replica can decode, and
/// is small enough to be replicated.
public struct CommandEntry: ~Copyable {
  /// An entry accepts no more commands when it has this size.
  public static let fullBytes = 256 << 10

  public private(set) var body = ByteBuffer(capacity: 256)
  public private(set) var count = 0

  public init() {
    body.append(ShardCommand.version)
    body.append(littleEndian: UInt16(0))
  }

  public var isFull: Bool { count == ShardCommand.maximumPerEntry || body.count >= Self.fullBytes }

  /// Adds the command, or returns why it cannot be stored. It is decoded again, so that a mistake in a feature's format
  /// cannot stop a shard.
  public mutating func add(_ command: ShardCommand, for tables: FeatureTables) -> ShardError? {
    do {
      let bytes = try command.encoded()
      _ = try ShardCommand(decoding: bytes).decoded(for: tables)
      body.append(bytes)
    } catch { return .invalid("\(error)") }
    count += 1
    body.store(littleEndian: UInt16(count), at: 1)
    return nil
  }
}
