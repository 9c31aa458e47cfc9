internal import Core

/// The messages that an event loop has delivered since none was waiting.
///
/// A batch for many audiences costs the product of both, and all later messages wait for it. So when a burst has used
/// up its time, the audiences that make it expensive are cut off: their subscribers get readers, which work in the turns
/// of their own users. Such a reader would catch up with the last delivered message at once, join again, and be cut off
/// again in the next turn. So its audience stays barred until the burst ends.
struct Burst {
  /// The time of the messages with many audiences; see `FanoutLimits.burstTime`.
  let time: TimeSlice
  /// Their subscribers must get readers before the next message.
  var audiencesToDetach: [Audience] = []
  /// By index, the audiences that need nothing more until the next pause. Looking at an audience costs fifty times more
  /// than looking here.
  var isFinished = (withStored: [Bool](), withUnstored: [Bool]())
  /// By index, how many messages with many audiences each has got since the time was used up. The streams cannot tell,
  /// because they are sent after each turn.
  private var appended: [Int] = []
  private var barred: [Audience] = []

  init(time: TimeSlice) { self.time = time }

  /// Returns how many messages the audience has got.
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

  /// Returns the audiences whose readers may join again.
  mutating func end() -> [Audience] {
    time.renew()
    if !appended.isEmpty { appended.clear() }
    for audience in barred { audience.isBarred = false }
    return exchange(&barred, with: [])
  }
}
