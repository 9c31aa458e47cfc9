internal import Core
internal import EdgeKit

/// Evaluates the audiences' `MessageSelection`s for the next message, before that message is delivered.
///
/// Clients choose their selections, and one evaluation can take milliseconds. With thousands of such audiences, one
/// message would block the event loop for seconds, so the evaluations are spread over several turns. Once they have
/// cost more than serving the subscribers individually would, the remaining subscribers become readers, which evaluate
/// their selections in their own users' turns.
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
  /// Evaluates the selections for a message. If the result is false, the message cannot be delivered yet: detach
  /// `Burst.audiencesToDetach`, and call this again.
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
