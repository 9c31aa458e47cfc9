import Consumers
import Core
import FeatureKit
import MQTTSessions
import ShardAPI
import ConsumerGroups
import Streams

@testable import Shard

// A shard's state with the tables of all features, and short names for their commands.

extension FeatureTables {
  static var ofFeatures: FeatureTables {
    FeatureTables([ConsumerTable.self, SessionTable.self, GroupTable.self, StreamTable.self])
  }
}

extension ShardState {
  var consumers: ConsumerTable { tables[ConsumerTable.self] }
  var groups: GroupTable { tables[GroupTable.self] }
  var streams: StreamTable { tables[StreamTable.self] }
  var sessions: SessionTable {
    get { tables[SessionTable.self] }
    set { tables[SessionTable.self] = newValue }
  }
}

extension ShardCommand {
  private static func consumer(_ command: ConsumerOperation) -> Self { .feature(.consumers, .value(command)) }
  private static func group(_ command: GroupCommand) -> Self { .feature(.sharedSubscriptions, .value(command)) }

  static func openConsumer(name: String, filters: [Filter], cursor: Cursor) -> Self {
    consumer(.open(name: name, filters: filters, cursor: cursor))
  }
  static func acknowledge(name: String, cursor: Cursor, reset: Bool) -> Self {
    consumer(.acknowledge(name: name, cursor: cursor, reset: reset))
  }
  static func deleteConsumer(name: String) -> Self { consumer(.delete(name: name)) }
  static func session(_ change: SessionChange) -> Self { .feature(.sessions, .value(change)) }
  static func openGroup(_ name: GroupName) -> Self { group(.open(name)) }
  static func acknowledgeGroup(_ name: GroupName, _ ranges: [OffsetRange]) -> Self { group(.markDone(name, ranges)) }
  static func claimGroup(_ name: GroupName, session: UInt64, _ offsets: [Offset]) -> Self {
    group(.claim(name, session: session, offsets))
  }
  static func closeGroup(_ name: GroupName) -> Self { group(.close(name)) }
  static func extendGroupExpiry(_ name: GroupName, seconds: UInt32) -> Self {
    group(.extendExpiry(name, seconds: seconds))
  }
}

/// The body of an entry. Throws if a leader would refuse one of the commands.
func encoded(_ commands: [ShardCommand]) throws(ShardError) -> [UInt8] {
  var entry = CommandEntry()
  for command in commands { if let refusal = entry.add(command, for: .ofFeatures) { throw refusal } }
  return entry.body.withUnsafeBytes { Array($0) }
}

func decoded(_ bytes: [UInt8]) throws -> [ShardCommand] {
  try bytes.withUnsafeBytes { try ShardCommand.decode($0) }.map { try $0.decoded(for: .ofFeatures) }
}

/// A `CommandOutcome` that can be compared.
enum Outcome: Equatable {
  case consumer(Consumer)
  case session(SessionOpened, of: Bytes, ended: SessionClaim?, heldBy: EdgeIdentity?)
  case done
  case refused(ShardError)

  init<Value>(_ outcome: Result<Value, ShardError>) {
    switch outcome {
    case .failure(let refusal): self = .refused(refusal)
    case .success(let consumer as Consumer): self = .consumer(consumer)
    case .success(let value):
      if case .opened(let opened, let client, let ended, let holder) = value as? SessionTable.Outcome {
        self = .session(opened, of: client, ended: ended, heldBy: holder)
      } else {
        self = .done
      }
    }
  }
}
