import Core
import Testing

@testable import Webhooks

extension WebhookPost {
  /// A gap if there is no topic.
  init(_ number: Int, _ topic: String?) {
    let position = Position(.blank, Offset(UInt64(number)))
    let message = topic.map { (Topic(trusting: Bytes($0)), position, Place(offset: position.offset), WallTime.blank) }
    self.init(id: "\(number)", body: Bytes(), message: message, cursor: Cursor(cluster: .blank, positions: [position]))
  }
}

@Suite("The order of a webhook's posts")
struct PostQueueTests {
  /// One post for each topic, with offsets from 1.
  private func fill(_ queue: inout PostQueue, _ topics: [String?]) {
    for (index, topic) in topics.enumerated() { queue.append(WebhookPost(index + 1, topic), at: .zero) }
  }

  private func makeQueue(_ topics: [String?]) -> PostQueue {
    var queue = PostQueue(after: Cursor(cluster: .blank))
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
    queue.discard()
    fill(&queue, ["a", "b", "c"])
    #expect(requests(&queue) == [["1"], ["3"]])
  }
}
