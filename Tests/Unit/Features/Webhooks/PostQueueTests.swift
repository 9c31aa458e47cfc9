import Core
import Testing

@testable import Webhooks

@Suite("The order of a webhook's posts")
struct PostQueueTests {
  /// One post for each topic, with offsets from 1. Nil is a gap.
  private func makeQueue(_ topics: [String?]) -> PostQueue {
    var queue = PostQueue()
    for (index, topic) in topics.enumerated() {
      let position = Position(.blank, Offset(UInt64(index + 1)))
      let message = topic.map { (topic: Bytes($0), position: position, time: WallTime.blank) }
      let cursor = Cursor(cluster: .blank, positions: [position])
      queue.append(WebhookPost(id: "\(index)", body: Bytes(), message: message, cursor: cursor), at: .zero)
    }
    return queue
  }

  private func takeReady(_ queue: inout PostQueue) -> [Int] {
    var numbers: [Int] = []
    while let next = queue.nextReady() { numbers.append(next.number) }
    return numbers
  }

  @Test("A post waits for the previous one of its topic, and the cursor passes only accepted posts")
  func topics() {
    var queue = makeQueue(["a", "b", "a"])
    #expect(takeReady(&queue) == [0, 1])
    queue.accept(1)
    #expect(queue.removeAccepted() == nil)
    queue.accept(0)
    #expect(takeReady(&queue) == [2])
    #expect(queue.removeAccepted()?[.blank] == Offset(2))
  }

  @Test("A gap waits for all earlier posts, and all later ones wait for it")
  func gap() {
    var queue = makeQueue(["a", nil, "b"])
    for number in 0..<3 {
      #expect(takeReady(&queue) == [number])
      queue.accept(number)
      #expect(queue.removeAccepted() != nil)
    }
    #expect(queue.bytes == 0)
  }
}
