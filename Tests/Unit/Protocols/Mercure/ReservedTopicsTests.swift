import Core
import Testing

@testable import Mercure

@Suite("The topics that Mercure reserves")
struct ReservedTopicsTests {
  @Test("Every spelling of the hub's own URLs is reserved, and so is the wildcard")
  func reserved() {
    let topics = [
      "*", "/.well-known/mercure", "https://shop.example/.well-known/mercure/subscriptions/a",
      "mercure/subscriptions", "https:mercure", "//shop.example/.well-known/mercure?a", "/.well-known/%6Dercure",
      "/a/%2e%2E/.well-known/./mercure/", #"https://shop.example\.well-known\mercure"#, " /.well-known/mer\tcure ",
      "HTTPS:////shop.example/.well-known/mercure", "?a",
    ]
    #expect(topics.filter { !ReservedTopics.contains(Bytes($0)) } == [])
  }

  @Test("Topics that only resemble them are free")
  func free() {
    let topics = [
      "**", "books/1", "/.well-known/mercure-2", "/a/.well-known/mercure", "../mercure/a", "urn:mercure",
      "/.well-known%2Fmercure", ".well-known/mercure", "/.well-known/mercure/../a", "https://shop.example", "100%",
    ]
    #expect(topics.filter { ReservedTopics.contains(Bytes($0)) } == [])
  }
}
