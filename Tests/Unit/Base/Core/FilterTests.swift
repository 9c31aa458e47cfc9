import Core
import Testing

@Suite("Filter")
struct FilterTests {
  @Test(
    "A filter matches the topics that MQTT specifies",
    arguments: [
      ("a/b", "a/b", true), ("a/b", "a/c", false), ("a/b", "a", false), ("a", "a/b", false), ("a/b", "a/bc", false),
      ("+", "a", true), ("+", "a/b", false), ("a/+", "a/b", true), ("a/+", "a", false), ("a/+", "a/", true),
      ("+/+", "/", true),
      ("+/b", "a/b", true), ("a/+/c", "a/b/c", true), ("a/+/c", "a//c", true), ("a/+/c", "a/b/d", false),
      ("#", "a", true), ("#", "a/b/c", true), ("#", "/", true), ("a/#", "a", true), ("a/#", "a/", true),
      ("a/#", "a/b/c", true),
      ("a/#", "ab", false), ("+/#", "a", true), ("a/+/#", "a", false), ("a/+/#", "a/b", true),
      ("/a", "/a", true), ("/a", "a", false), ("a/", "a", false), ("a/", "a/", true), ("a//b", "a//b", true),
      ("#", "$SYS/x", false), ("+/x", "$SYS/x", false), ("$SYS/#", "$SYS/x", true), ("$SYS/+", "$SYS/x", true),
      ("a/#", "a/$b", true),
      ("é/+", "é/x", true), ("e/+", "é/x", false),
    ])
  func table(filter: String, topic: String, expected: Bool) throws {
    let matches = topic.utf8Bytes { try! Filter(filter).matches($0) }
    #expect(matches == expected)
    #expect(FilterModel.matches(filter, topic) == expected, "the simple implementation has another result")
  }

  @Test("A filter matches the same topics as the simple implementation", arguments: [11, 12, 13] as [UInt64])
  func againstModel(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var wanted = 0
    for _ in 0..<20_000 {
      let filter = FilterModel.filter(&random)
      let topic = FilterModel.topic(&random)
      let matches = try topic.utf8Bytes { try Filter(filter).matches($0) }
      let expected = FilterModel.matches(filter, topic)
      if matches != expected {
        Issue.record("seed \(seed): '\(filter)' and '\(topic)': \(matches) instead of \(expected)")
      }
      if expected { wanted += 1 }
    }
    #expect(wanted > 1000, "too few topics matched to prove anything")
  }

  @Test(
    "An invalid filter is rejected with the reason",
    arguments: [
      ("", "at least one"), ("a+", "whole level"), ("+a/b", "whole level"), ("a/b#", "whole level"),
      ("##", "whole level"), ("+#", "whole level"),
      ("#/a", "last level"), ("a/#/b", "last level"), ("a/#/", "last level"), ("a\nb", "control"),
      (TopicTests.longest + "a", "at most"),
    ])
  func illegal(text: String, reason: String) {
    let error = #expect(throws: TopicError.self) { try Filter(text) }
    #expect(error?.description.contains(reason) == true, "\(String(describing: error))")
  }

}
