import Core
import EdgeKit
import Testing

@testable import Webhooks

@Suite("A bad message, or a receiver that is down")
struct RetriesTests {
  private struct Receiver {
    var retries = Retries(attempts: 3)
    var now = Instant.zero

    /// Returns whether the message is given up within 50 attempts, and after how many.
    mutating func refuse(_ post: WebhookPost, _ kind: Problem.Kind, acceptingOthers: Bool = false) -> Int? {
      for _ in 0..<50 {
        now = now + .seconds(1)
        let verdict = retries.failed([post], Problem(kind, ""), at: (now, .blank), isClogged: true) { _ in 0 }
        if case .giveUp(let attempts) = verdict {
          _ = retries.passed(post.lane, at: now)
          return attempts
        }
        if acceptingOthers { _ = retries.accepted([WebhookPost(1000, "other")], sentAt: now) }
      }
      return nil
    }
  }

  @Test("An error counts only if the receiver accepts other messages, and overload never does")
  func evidence() {
    var receiver = Receiver()
    #expect(receiver.refuse(WebhookPost(1, "a"), .internalError) == nil)
    #expect(receiver.refuse(WebhookPost(2, "b"), .tooManyRequests, acceptingOthers: true) == nil)
    #expect(receiver.refuse(WebhookPost(3, "c"), .internalError, acceptingOthers: true) == 3)
  }

  @Test("The next bad messages of a topic go sooner, until the receiver has accepted one")
  func repeated() {
    var receiver = Receiver()
    #expect(receiver.refuse(WebhookPost(1, "a"), .badRequest) == 3)
    #expect(receiver.refuse(WebhookPost(2, "a"), .badRequest) == 1)
    #expect(receiver.refuse(WebhookPost(3, "a"), .internalError) == nil)
    _ = receiver.retries.accepted([WebhookPost(3, "a")], sentAt: receiver.now)
    #expect(receiver.refuse(WebhookPost(4, "a"), .badRequest) == 3)
  }

  @Test("A receiver that calls the messages of more than three topics wrong is down")
  func refusingAll() {
    var receiver = Receiver()
    #expect((1...10).compactMap { receiver.refuse(WebhookPost($0, "t\($0)"), .badRequest) }.count == 3)
  }
}
