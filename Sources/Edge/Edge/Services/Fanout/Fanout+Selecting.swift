internal import Core
internal import EdgeKit

/// What the `MessageSelection`s of audiences say about the next message.
///
/// A client chooses its selection, and can make one answer take milliseconds. With thousands of such audiences, one
/// message would hold up all others for seconds. So the selections are asked before the message is delivered, over as
/// many turns as that needs. When they have taken longer than readers for their subscribers would, the remaining
/// subscribers get readers, and ask their selections in the turns of their own users.
struct Selections {
  /// About what it costs to leave an audience, read a message, and join again.
  fileprivate static let nanosecondsPerSubscriber: Int64 = 20_000

  /// The number of audiences with a selection.
  var count: Int
  /// Counts the messages that were asked about.
  fileprivate var message = 0
  fileprivate var isPaused = false
  fileprivate var unasked: [Audience] = []
  /// The last answer of each audience in this burst, by its index. For lookups only.
  fileprivate var answers: [Int: (audience: Audience, message: Int, includes: Bool)] = [:]
  /// By how many nanoseconds the selections of this burst have taken longer than readers would.
  fileprivate var excess: Int64 = 0

  init(count: Int = 0) { self.count = count }

  fileprivate func answer(of audience: Audience) -> Bool? {
    answers[audience.index].flatMap { $0.audience === audience && $0.message == message ? $0.includes : nil }
  }

  @inline(__always) func includes(_ record: RecordView, in audience: Audience) -> Bool {
    guard let selection = audience.format.selection else { return true }
    return answer(of: audience) ?? selection.accepts(record)
  }
}

extension Fanout {
  /// Returns false if the message cannot be delivered yet. Then detach `Burst.audiencesToDetach`, and ask about it again.
  @inline(__always) func askSelections(about record: RecordView, while hasTime: () -> Bool) -> Bool {
    guard selections.count > 0 || selections.isPaused else { return true }
    if !selections.isPaused { beginAsking(about: record) }
    selections.isPaused = !askRemaining(about: record, while: hasTime)
    return !selections.isPaused
  }

  private func beginAsking(about record: RecordView) {
    selections.message += 1
    guard !record.isSilent else { return }
    matched.clear()
    trie.match(record.topic, into: &matched)
    for index in matched {
      if let audience = audiences[Int(index)], audience.format.selection != nil { selections.unasked.append(audience) }
    }
  }

  private func askRemaining(about record: RecordView, while hasTime: () -> Bool) -> Bool {
    while let audience = selections.unasked.popLast() {
      guard let selection = audience.format.selection, !audience.members.isEmpty, !audience.isBarred,
        selections.answer(of: audience) == nil
      else { continue }
      let costOfReaders = Selections.nanosecondsPerSubscriber * Int64(audience.members.count)
      guard selections.excess < limits.burstTime.nanoseconds + costOfReaders else {
        burst.cutOff(audience)
        continue
      }
      let began = host.readClock()
      let answer = (audience, selections.message, selection.accepts(record))
      let isFirstOfBurst = selections.answers.updateValue(answer, forKey: audience.index) == nil
      selections.excess += (host.readClock() - began).nanoseconds - (isFirstOfBurst ? costOfReaders : 0)
      guard selections.unasked.isEmpty || hasTime() else { return false }
    }
    return burst.audiencesToDetach.isEmpty
  }

  /// An audience with filters of its own keeps its selection, because it shares no stream anyway.
  @inline(never) func noteEndOfSelection(at record: RecordView, _ shard: ShardID, in audience: Audience) {
    guard audience.own == nil else { return }
    if !audience.shardsWithoutSelection.contains(shard), audience.format.selection?.endsAt(record) == true {
      audience.shardsWithoutSelection.append(shard)
    }
    if !audience.isDirty, audience.hasSelectionEnded { audiencesToRecheck.append(audience) }
  }

  func endSelecting() {
    if selections.message > 0 { selections = Selections(count: selections.count) }
  }
}
