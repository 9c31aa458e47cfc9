import Consumers
import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Shard

@Suite struct ShardCommandTests {
  private func all() throws -> [ShardCommand] {
    let cursor = Cursor(cluster: ClusterID(1), positions: [Position(ShardID(2 as UInt16), Offset(.max))])
    return [
      .openConsumer(name: "n", filters: [try Filter("a/+/b"), try Filter("#")], cursor: cursor),
      .acknowledge(name: "n", cursor: cursor, reset: true), .acknowledge(name: "m", cursor: cursor, reset: false),
      .deleteConsumer(name: "n"), .forgetTopics(before: Offset(77)),
    ]
  }

  @Test("Commands survive encoding")
  func roundTrip() throws {
    let commands = try all()
    let found = try decoded(encoded(commands))
    #expect(try encoded(found) == encoded(commands))
    guard case .feature(.consumers, let last, _, _) = found[3],
      case .delete(name: "n") = try last.decode(as: ConsumerOperation.self)
    else {
      throw ShardError.invalid("\(found[3])")
    }
  }

  @Test("Truncated commands, and commands with extra data, are refused")
  func cut() throws {
    let bytes = try encoded(all())
    for length in 0..<bytes.count {
      #expect(throws: ShardStateError.self) { try decoded(Array(bytes[..<length])) }
    }
    #expect(throws: ShardStateError.malformedCommand("unexpected data after the end")) { try decoded(bytes + [0]) }
  }

  @Test("Unknown versions, unknown kinds and excessive sizes are refused with a clear error")
  func unknown() throws {
    #expect(throws: ShardStateError.unknownCommandVersion(2)) { try decoded([2, 0, 0]) }
    #expect(throws: ShardStateError.unknownCommand(99)) { try decoded([1, 1, 0, 99]) }
    #expect(throws: ShardStateError.malformedCommand("too many commands in one entry: 65535")) {
      try decoded([1, 0xff, 0xff])
    }
    let long = String(repeating: "n", count: Consumer.maximumNameLength + 1)
    #expect(throws: ShardError.self) { try encoded([.deleteConsumer(name: long)]) }
    #expect(throws: ShardStateError.unknownFeature(FeatureTag(9))) { try decoded([1, 1, 0, 3, 9, 0, 0, 0, 0, 0, 0]) }
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let newer = log.nonMessage(.command, [7])
    #expect(throws: ShardStateError.unknownCommandVersion(7)) { try state.apply(newer) }
    #expect(ShardStateError.unknownCommandVersion(7).description.contains("version 7"))
  }

  @Test("Opening an existing consumer with other filters is refused; the order of the filters does not matter")
  func consumerDiffers() throws {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    let cursor = Cursor(cluster: ClusterID(1))
    let a = try Filter("a")
    let b = try Filter("b")
    try state.apply(log.command([.openConsumer(name: "n", filters: [a, b], cursor: cursor)]))
    let outcomes = try state.apply(
      log.command([
        .openConsumer(name: "n", filters: [b, a], cursor: cursor),
        .openConsumer(name: "n", filters: [a], cursor: cursor),
      ]))
    guard case .consumer(let consumer) = outcomes[0] else {
      Issue.record("differs")
      return
    }
    #expect(consumer.filters == [a, b])
    #expect(outcomes[1] == .refused(.consumerDiffers))
  }
}
