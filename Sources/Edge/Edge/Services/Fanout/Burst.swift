internal import Core

/// Limits how long expensive fan-out can delay other messages. A burst is a run of deliveries that lasts until no
/// message is waiting.
///
/// Delivering M messages to N audiences takes M × N steps, and all later messages wait for that. Once a burst has used
/// up its time, the audiences that make it expensive are cut off: their subscribers become readers, whose work is
/// charged to their own users' turns.
///
/// Such a reader would catch up at once, rejoin, and be cut off again in the next turn. Its audience is therefore
/// barred to readers until the burst ends.
struct Burst {
  /// The time budget for messages that match many audiences. See `FanoutLimits.burstTime`.
  let time: TimeSlice
  /// The audiences that were cut off. Their subscribers must become readers before the next message is delivered.
  var audiencesToDetach: [Audience] = []
  /// For each audience index, whether delivery can skip the audience until the next `pause`. Reading this flag is 50
  /// times cheaper than examining the audience.
  var isFinished = (withStored: [Bool](), withUnstored: [Bool]())
  /// For each audience index, how many widely matching messages the audience has received since the time ran out. Its
  /// stream cannot provide this count, because streams are flushed after each turn.
  private var appended: [Int] = []
  private var barred: [Audience] = []

  init(time: TimeSlice) { self.time = time }

  /// Adds to the audience's count in `appended`, and returns the new count.
  mutating func add(messages: Int, to audience: Audience) -> Int {
    appended += repeatElement(0, count: max(0, audience.index + 1 - appended.count))
    appended[audience.index] += messages
    return appended[audience.index]
  }

  mutating func cutOff(_ audience: Audience) {
    if audience.index < appended.count { appended[audience.index] = 0 }
    audiencesToDetach.append(audience)
    if !exchange(&audience.isBarred, with: true) { barred.append(audience) }
  }

  /// Call this before any subscriber can join or park.
  mutating func pause() {
    if !isFinished.withStored.isEmpty { isFinished.withStored.clear() }
    if !isFinished.withUnstored.isEmpty { isFinished.withUnstored.clear() }
  }

  /// Ends the burst, and returns the audiences whose readers may join again.
  mutating func end() -> [Audience] {
    time.renew()
    if !appended.isEmpty { appended.clear() }
    for audience in barred { audience.isBarred = false }
    return exchange(&barred, with: [])
  }
}
