import Core
import ShardAPI
import Testing

@testable import Shard

@Suite("A mark gives a gap to the readers of its topics who pass it")
struct GapMarkTests {
  private func state(marking filters: [String], flags: RecordFlags = .noMessage) throws -> ShardState {
    var log = LogWriter()
    var state = ShardState(tables: .ofFeatures)
    for filter in filters { try state.apply(log.record(GapMark.topic.text, filter, flags: flags)) }
    return try ShardState(snapshot: state.snapshot(), tables: .ofFeatures)
  }

  private func hasGap(_ filter: String, after cursor: UInt64 = 0, known: UInt64 = 0, in state: ShardState) throws
    -> Bool
  {
    let page = ScannedPage(
      filters: [try Filter(filter)], after: Offset(cursor), known: Offset(known), pieces: [], upTo: state.applied)
    return state.gap(before: page) != nil
  }

  @Test(arguments: [("a/b", "a/b"), ("a/b", "+/b"), ("a/#", "a/b"), ("a/+", "+/b"), ("#", "a")])
  func alsoIfTheTopicHasNeverHadAMessage(marked: String, read: String) throws {
    #expect(try hasGap(read, in: state(marking: [marked])))
  }

  @Test(arguments: [("a/b", "a/c"), ("a/#", "b/#"), ("#", "$tidings/clients")])
  func notToThoseOfOtherTopics(marked: String, read: String) throws {
    #expect(try !hasGap(read, in: state(marking: [marked])))
  }

  @Test func droppedPresenceEventsConcernOnlyTheirReadersHoweverManyRoomsThereAre() throws {
    let state = try state(marking: (0...GapMarks.maximumCount).map { "$tidings/presence/rooms/\($0)" })
    for read in ["$tidings/presence/rooms/0", "$tidings/presence/rooms/+", "$tidings/#"] {
      #expect(try hasGap(read, in: state))
    }
    for read in ["rooms/0", "#", "+/presence/#", "$tidings/access"] { #expect(try !hasGap(read, in: state)) }
  }

  @Test func notToThoseWhoHavePassedItOrKnowIt() throws {
    let state = try state(marking: ["a", "b"])
    #expect(try !hasGap("a", after: 1, in: state))
    #expect(try !hasGap("a", known: 1, in: state))
    #expect(try hasGap("b", after: 1, known: 1, in: state))
  }

  @Test func aMessageIsNoMark() throws { #expect(try !hasGap("a", in: state(marking: ["a"], flags: []))) }

  @Test func aForgottenMarkCountsForAllTopics() throws {
    let state = try state(marking: (0...GapMarks.maximumCount).map { "t/\($0)" })
    #expect(state.gapMarks.entries.count == GapMarks.maximumCount)
    #expect(try hasGap("t/0", in: state))
    #expect(try !hasGap("t/0", after: 1, in: state))
  }

  @Test(arguments: ["a", "#", "$tidings/clients"])
  func theMarkOfARestoreCountsForAllTopics(read: String) throws {
    let restored = RestoredState(tables: .ofFeatures).finish(at: Offset(1000), .blank, forgottenUpTo: .zero)
    let state = try ShardState(snapshot: restored.snapshot(), tables: .ofFeatures)
    #expect(try hasGap(read, after: 999, in: state))
    #expect(try !hasGap(read, after: 1000, in: state))
  }
}
