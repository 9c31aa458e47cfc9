internal import Core

/// The posts of a webhook in the order in which they were read, from the oldest one that the receiver has not accepted.
///
/// A post is ready when the receiver has accepted the previous one of its topic. A gap can concern any topic, so it is
/// ready when it is the oldest post, and all later ones wait for it.
struct PostQueue {
  /// Counts the posts that were ever appended.
  typealias Number = Int

  private struct Entry {
    let post: WebhookPost
    let readAt: Instant
    var isAccepted = false
    /// The next post of the same topic.
    var next: Number?
  }

  /// An estimate of the memory that the posts take.
  private(set) var bytes = 0
  private var entries = Queue<Entry>()
  private var firstNumber = 0
  /// How many of the entries wait for no gap, and for nothing before a gap.
  private var admittedCount = 0
  /// The newest admitted post of each topic, until it is accepted.
  private var newest: [Bytes?: Number] = [:]
  private var ready = PriorityQueue<Number>()
  /// The posts that were accepted and then discarded. They are read again, but not posted again.
  private var acceptedEarlier: [String: Position] = [:]

  var isEmpty: Bool { entries.isEmpty }
  var first: WebhookPost? { entries.first?.post }
  var last: WebhookPost? { entries.last?.post }
  var oldestReadAt: Instant? { entries.first?.readAt }
  var hasReady: Bool { !ready.isEmpty }

  mutating func append(_ post: WebhookPost, at now: Instant) {
    entries.append(Entry(post: post, readAt: now, isAccepted: acceptedEarlier[post.id] != nil))
    bytes += post.size
    admit()
  }

  /// The oldest post that is ready. The cursor cannot pass it, so it comes first.
  mutating func nextReady() -> (number: Number, post: WebhookPost)? {
    guard hasReady else { return nil }
    let number = ready.removeFirst()
    return (number, entries[number - firstNumber].post)
  }

  mutating func accept(_ number: Number) {
    entries[number - firstNumber].isAccepted = true
    let entry = entries[number - firstNumber]
    if let next = entry.next { ready.add(next) } else { newest[entry.post.message?.topic] = nil }
  }

  /// Removes the oldest posts as far as they are accepted. Returns the cursor after them, or nil if there are none.
  mutating func removeAccepted() -> Cursor? {
    var cursor: Cursor?
    while entries.first?.isAccepted == true {
      let post = entries.removeFirst().post
      cursor = post.cursor
      bytes -= post.size
      firstNumber += 1
      admittedCount -= 1
      admit()
    }
    return cursor
  }

  /// Discards all posts, because the log is read again after `cursor`.
  mutating func discard(after cursor: Cursor) {
    var accepted = acceptedEarlier.filter { $0.value.offset > cursor[$0.value.shard] }
    while !entries.isEmpty {
      let entry = entries.removeFirst()
      if entry.isAccepted { accepted[entry.post.id] = entry.post.message?.position }
    }
    self = PostQueue()
    acceptedEarlier = accepted
  }

  private mutating func admit() {
    while admittedCount < entries.count {
      let entry = entries[admittedCount]
      if admittedCount > 0, entry.post.isGap || entries[0].post.isGap { return }
      let number = firstNumber + admittedCount
      admittedCount += 1
      if entry.isAccepted { continue }
      if let previous = newest.updateValue(number, forKey: entry.post.message?.topic) {
        entries[previous - firstNumber].next = number
      } else {
        ready.add(number)
      }
    }
  }
}
