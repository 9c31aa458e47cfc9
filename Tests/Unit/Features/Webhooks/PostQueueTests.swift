import Core
import ShardAPI
import Testing

@testable import Webhooks

extension WebhookPost {
  /// A gap if there is no topic.
  init(_ number: Int, _ topic: String?, by publisher: String = "", previous: Int = 0, body: Bytes = Bytes()) {
    let position = Position(.blank, Offset(UInt64(number)))
    let message = topic.map { (Topic(trusting: Bytes($0)), position, Place(offset: position.offset), WallTime.blank) }
    self.init(
      id: "\(number)", body: body, message: message, cursor: Cursor(cluster: .blank, positions: [position]),
      publisher: Owner(publisher)!, previous: Offset(UInt64(previous)))
  }
}

@Suite("The order of a webhook's posts")
struct PostQueueTests {
  /// One post for each topic, with offsets from 1.
  private func fill(_ queue: inout PostQueue, _ topics: [String?]) {
    for (index, topic) in topics.enumerated() { queue.append(WebhookPost(index + 1, topic), at: .zero) }
  }

  private func makeQueue(_ topics: [String?]) -> PostQueue {
    var queue = PostQueue(after: Cursor(cluster: .blank), capacity: 4 << 20) { _, cursor in cursor[.blank] }
    fill(&queue, topics)
    return queue
  }

  private func requests(_ queue: inout PostQueue, batch: Int = 1) -> [[String]] {
    var requests: [[String]] = []
    while queue.hasReady { requests.append(queue.nextRequest { _ in batch }.map(\.id)) }
    return requests
  }

  @Test("A post waits for the previous one of its topic, and the cursor passes only posts that are done")
  func topics() {
    var queue = makeQueue(["a", "b", "a"])
    #expect(requests(&queue) == [["1"], ["2"]])
    queue.finish([WebhookPost(2, "b")])
    #expect(queue.oldest?.cursor[.blank] == .zero)
    queue.finish([WebhookPost(1, "a")])
    #expect(requests(&queue) == [["3"]])
    #expect(queue.oldest?.cursor[.blank] == Offset(2))
  }

  @Test("A gap waits for all earlier posts, and all later ones wait for it")
  func gap() {
    let topics = ["a", nil, nil, "b"]
    var queue = makeQueue(topics)
    for (index, topic) in topics.enumerated() {
      #expect(requests(&queue, batch: 10) == [["\(index + 1)"]])
      queue.finish([WebhookPost(index + 1, topic)])
    }
    #expect(queue.bytes == 0 && queue.isEmpty)
  }

  @Test("A topic is in one batch at a time")
  func batches() {
    var queue = makeQueue(["a", "b", "a", "b", "b", "c"])
    #expect(requests(&queue, batch: 3) == [["1", "3", "2"], ["6"]])
  }

  @Test("A topic that has waited goes behind the others, and what has overtaken it is not posted again")
  func overtaking() {
    var queue = makeQueue(["a", "b", "c"])
    let failed = queue.nextRequest { _ in 1 }
    queue.retry(failed[0].lane, at: .zero + .seconds(1))
    queue.finish(queue.nextRequest { _ in 1 })
    queue.wake(at: .zero + .seconds(1))
    #expect(requests(&queue) == [["3"], ["1"]])
    queue.discard { _ in false }
    fill(&queue, ["a", "b", "c"])
    #expect(requests(&queue) == [["1"], ["3"]])
  }

  @Test("Publishers take turns, and one that is busy loses its turn")
  func turns() {
    var queue = makeQueue([])
    for (index, publisher) in ["ann", "ann", "ann", "bob", "bob", "cy"].enumerated() {
      queue.append(WebhookPost(index + 1, "t\(index)", by: publisher), at: .zero)
    }
    #expect(queue.nextPost { $0.description == "ann" }?.id == "4")
    #expect(requests(&queue).joined().elementsEqual(["4", "6", "1", "5", "2", "3"]))
  }

  /// Reads the log from where the queue has stopped, as a runner does. Returns the accepted posts, and how many failed.
  private func read(_ log: [WebhookPost], into queue: inout PostQueue) -> (accepted: [String], failed: Int, read: Int) {
    var result: (accepted: [String], failed: Int, read: Int) = ([], 0, 0)
    while queue.end[.blank].value < log.count {
      while queue.end[.blank].value < log.count, !queue.isFull, !queue.skipToFrontier() {
        queue.append(log[Int(queue.end[.blank].value)], at: .zero)
        result.read += 1
      }
      while queue.hasReady {
        let posts = queue.nextRequest { _ in 1 }
        if isBad(posts[0]) {
          queue.retry(posts[0].lane, at: .zero)
          result.failed += 1
        } else {
          queue.finish(posts)
          result.accepted.append(posts[0].id)
        }
      }
      _ = queue.makeRoom(isFailing: isBad)
      guard queue.isHalfEmpty else { break }
    }
    return result
  }

  private func isBad(_ post: WebhookPost) -> Bool { !post.body.isEmpty }

  @Test(
    "Failing posts on any number of topics stop only their topics, and the cursor waits for them",
    arguments: [(topics: 20, size: 1 << 20), (topics: LeftOutPosts.mostLanes + 1000, size: 20_000)])
  func manyFailingTopics(topics: Int, size: Int) {
    let body = Bytes([UInt8](repeating: 0, count: size))
    var log = (1...topics).map { WebhookPost($0, "bad/\($0)", body: body) }
    log += [
      WebhookPost(topics + 1, "good"), WebhookPost(topics + 2, "bad/\(topics)", previous: topics),
      WebhookPost(topics + 3, "good", previous: topics + 1),
    ]
    var queue = makeQueue([])
    let first = read(log, into: &queue)
    #expect(first.accepted == ["\(topics + 1)", "\(topics + 3)"] && first.failed == topics)
    #expect(queue.oldest?.cursor[.blank] == .zero)

    // A later reading neither tries them all again, nor reads them all.
    queue.discard(isFailing: isBad)
    log.append(WebhookPost(topics + 4, "good", previous: topics + 3))
    let second = read(log, into: &queue)
    #expect(second.accepted == ["\(topics + 4)"] && second.failed * size <= 5 << 20 && second.read * size <= 70 << 20)

    while !queue.isEmpty {
      queue.wake(at: nil)
      queue.finish(queue.nextRequest { _ in 1 })
    }
    #expect(queue.needsReadingAgain && queue.oldest?.cursor[.blank].value ?? .max < topics)
  }

  @Test("A reading skips what it has read before, once it has left out enough")
  func skipping() {
    let body = Bytes([UInt8](repeating: 0, count: 1 << 20))
    let megabytes = PostQueue.leftOutBytesPerPass >> 20
    let log = (1...2 * megabytes).map { WebhookPost($0, "t\($0)", by: "eve", body: body) }
    var queue = makeQueue([])
    for post in log { queue.append(post, at: .zero, isDeprioritized: true) }
    queue.discard { _ in true }
    let read = log.firstIndex { post in
      queue.append(post, at: .zero, isDeprioritized: true)
      return queue.skipToFrontier()
    }
    #expect(read == megabytes && queue.end[.blank] == Offset(UInt64(log.count)))
  }

  @Test("A publisher that gives way gets a quarter of the queue, and a gap waits for what it has left out")
  func givingWay() {
    var queue = makeQueue([])
    let body = Bytes([UInt8](repeating: 0, count: 1 << 19))
    for number in 1...20 {
      queue.append(WebhookPost(number, "t\(number)", by: "eve", body: body), at: .zero, isDeprioritized: true)
    }
    queue.append(WebhookPost(21, "good", by: "ann"), at: .zero)
    queue.append(WebhookPost(22, nil), at: .zero)
    #expect(requests(&queue) == [["1"], ["21"], ["2"]])
    queue.finish(
      [1, 2].map { WebhookPost($0, "t\($0)", by: "eve", body: body) } + [WebhookPost(21, "good", by: "ann")])
    #expect(!queue.hasReady && queue.needsReadingAgain && queue.oldest?.cursor[.blank] == Offset(2))
  }

  @Test("A publisher whose messages fail cannot use up the topics that may overtake them")
  func farAhead() {
    var queue = makeQueue([])
    queue.append(WebhookPost(1, "bad", by: "eve", body: Bytes([UInt8](repeating: 0, count: 1 << 20))), at: .zero)
    queue.retry(queue.nextRequest { _ in 1 }[0].lane, at: .zero)
    let last = 1 + FinishedPosts.mostTopics / 2
    for number in 2...last {
      queue.append(WebhookPost(number, "t\(number)", by: "eve"), at: .zero)
      queue.finish(queue.nextRequest { _ in 1 })
    }
    queue.forgetDone(upTo: Cursor(cluster: .blank))
    queue.append(WebhookPost(last + 1, "more", by: "eve"), at: .zero)
    queue.append(WebhookPost(last + 2, "good", by: "ann"), at: .zero)
    #expect(requests(&queue) == [["\(last + 2)"]])
  }
}
