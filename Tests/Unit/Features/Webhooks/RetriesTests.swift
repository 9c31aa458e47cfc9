import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Webhooks

@Suite("A bad message, or a receiver that is down")
struct RetriesTests {
  private struct Receiver {
    var retries = Retries(attempts: 3)
    var now = Instant.zero

    /// One failed attempt on each of five topics.
    mutating func failFive(by publisher: String, _ kind: Problem.Kind) {
      for number in 1...5 {
        now = now + .seconds(1)
        let post = WebhookPost(number, "t\(number)", by: publisher)
        _ = retries.failed([post], Problem(kind, ""), at: (now, .blank), isClogged: true) { _ in 0 }
      }
    }

    mutating func accept(by publisher: String) {
      _ = retries.accepted([WebhookPost(1000, "other", by: publisher)], sentAt: now)
    }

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

  @Test("A publisher that is refused while another is accepted has its messages given up, on any number of topics")
  func badPublisher() {
    var receiver = Receiver()
    receiver.accept(by: "ann")
    receiver.failFive(by: "eve", .badRequest)
    #expect(receiver.refuse(WebhookPost(6, "t6", by: "eve"), .badRequest) == nil, "the receiver may be down")
    receiver.accept(by: "ann")
    let attempts = (7...12).map { receiver.refuse(WebhookPost($0, "t\($0)", by: "eve"), .badRequest) }
    #expect(attempts == [3, 1, 1, 1, 1, 1])
    #expect(receiver.refuse(WebhookPost(13, "t13", by: "ann"), .badRequest) == nil)
    receiver.accept(by: "eve")
    #expect(receiver.refuse(WebhookPost(14, "t14", by: "eve"), .badRequest) == 3)
  }

  @Test("A publisher whose topics fail gives way, unless its own later messages may be the only evidence")
  func givingWay() {
    func isDeprioritized(_ publisher: String, _ kind: Problem.Kind, besides other: String? = nil) -> Bool {
      var receiver = Receiver()
      receiver.failFive(by: publisher, kind)
      if let other { receiver.accept(by: other) }
      return receiver.retries.isDeprioritized(Owner(publisher)!)
    }
    #expect(isDeprioritized("eve", .internalError) && isDeprioritized("eve", .badRequest, besides: "ann"))
    #expect(!isDeprioritized("eve", .badRequest) && !isDeprioritized("eve", .internalError, besides: "eve"))
    #expect(!isDeprioritized("", .internalError) && !isDeprioritized("eve", .tooManyRequests))
  }

  @Test("A refusal keeps counting once the receiver has accepted another message")
  func overtakenOnce() {
    var receiver = Receiver()
    receiver.failFive(by: "", .badRequest)
    receiver.accept(by: "")
    #expect((1...5).allSatisfy { receiver.refuse(WebhookPost($0, "t\($0)"), .badRequest) != nil })
  }

  @Test("A receiver that calls the messages of more than three topics wrong is down")
  func refusingAll() {
    var receiver = Receiver()
    #expect((1...10).compactMap { receiver.refuse(WebhookPost($0, "t\($0)"), .badRequest) }.count == 3)
  }
}
