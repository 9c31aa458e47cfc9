import Core
import Security
import Testing

@Suite("Permissions")
struct PermissionsTests {
  static let covered: [(String, String)] = [
    ("a", "a"), ("a/b", "a/b"), ("#", "a"), ("#", "a/b/c"), ("#", "#"), ("#", "+"), ("#", "+/a/#"), ("#", "/"),
    ("#", "/a"),
    ("a/#", "a"), ("a/#", "a/b"), ("a/#", "a/b/c"), ("a/#", "a/+"), ("a/#", "a/#"), ("a/#", "a/+/#"), ("a/#", "a/"),
    ("+", "a"), ("+", "+"),
    ("+/b", "a/b"), ("+/b", "+/b"), ("a/+/c", "a/b/c"), ("a/+/c", "a/+/c"), ("a/+", "a/"), ("+/+", "/"), ("+/#", "a"),
    ("+/#", "+/b"),
    ("+/#", "#"), ("a/+/#", "a/b"), ("a/+/#", "a/+/#"), ("a//b", "a//b"), ("$SYS/#", "$SYS/x"), ("$SYS/#", "$SYS"),
    ("$SYS/#", "$SYS/#"),
    ("a/$x", "a/$x"), ("a/+", "a/$x"), ("a/#", "a/$x/y"), ("é/+", "é/日"),
  ]

  static let notCovered: [(String, String)] = [
    ("a", "b"), ("a", "a/b"), ("a/b", "a"), ("a", "+"), ("a", "#"), ("a", "aa"), ("aa", "a"), ("a/+", "a"),
    ("a/+", "a/b/c"), ("a/+", "a/#"),
    ("a/#", "b"), ("a/#", "ab"), ("a/#", "#"), ("a/#", "+/b"), ("+", "#"), ("+", "a/b"), ("+", "/a"), ("+/b", "a/+"),
    ("a/+/#", "a/#"),
    ("a/+/#", "a"), ("a/b/#", "a/+/#"), ("#", "$SYS"), ("#", "$SYS/x"), ("+/x", "$SYS/x"), ("+/#", "$SYS/x"),
    ("#", "$share/g/a"),
    ("a/b", "a/b/"), ("a/b/", "a/b"), ("/a", "a"), ("+/+/#", "#"), ("a//b", "a/b"), ("$SYS/+", "$SYS/#"),
  ]

  @Test("A filter covers another if it matches all of its topics", arguments: covered)
  func covers(allowed: String, wanted: String) {
    #expect(FilterCover.covers(allowed, wanted))
  }

  @Test("A filter does not cover another that matches more topics", arguments: notCovered)
  func doesNotCover(allowed: String, wanted: String) {
    #expect(!FilterCover.covers(allowed, wanted))
  }

  @Test("Coverage agrees with topic matching for all combinations of a few levels")
  func agreesWithMatching() {
    // No filter contains "z", so it represents all levels that only a wildcard matches.
    let names = ["a", "b", "", "$s", "z"]
    let second = names.flatMap { first in names.map { "\(first)/\($0)" } }
    let third = second.flatMap { start in names.map { "\(start)/\($0)" } }
    let topics = names + second + third + third.map { "\($0)/z" }

    let levels = ["a", "b", "", "$s", "+"]
    let pairs = levels.flatMap { first in levels.map { "\(first)/\($0)" } }
    let heads = levels + pairs + pairs.flatMap { ["\($0)/a", "\($0)/+"] }
    let filters = heads + heads.map { "\($0)/#" } + ["#"]

    let matched = filters.map { filter in topics.indices.filter { Self.matches(filter, topics[$0]) } }
    let matchedSets = matched.map(Set.init)
    for (allowed, reached) in zip(filters, matchedSets) {
      for (wanted, matchedTopics) in zip(filters, matched) {
        let expected = matchedTopics.allSatisfy { reached.contains($0) }
        if FilterCover.covers(allowed, wanted) != expected {
          Issue.record("\(allowed) covers \(wanted) should be \(expected)")
        }
      }
    }
  }

  /// A simple implementation of MQTT topic matching, to compare with.
  private static func matches(_ filter: String, _ topic: String) -> Bool {
    let filterLevels = filter.split(separator: "/", omittingEmptySubsequences: false)
    let topicLevels = topic.split(separator: "/", omittingEmptySubsequences: false)
    if topic.hasPrefix("$"), filter.hasPrefix("+") || filter.hasPrefix("#") { return false }
    for (index, level) in filterLevels.enumerated() {
      if level == "#" { return true }
      guard index < topicLevels.count, level == "+" || level == topicLevels[index] else { return false }
    }
    return filterLevels.count == topicLevels.count
  }

  @Test("Full permissions allow everything, empty permissions allow nothing")
  func extremes() {
    #expect(Permissions.everything.allows(.publish, "a/b"))
    #expect(Permissions.everything.allows(.subscribe, "#"))
    #expect(Permissions.everything.allows(.subscribe, "$SYS/#"))
    #expect(Permissions.everything.allows(.admin))
    #expect(!Permissions.nothing.allows(.publish, "a"))
    #expect(!Permissions.nothing.allows(.subscribe, "a"))
    #expect(!Permissions.nothing.allows(.admin))
  }

  @Test("Publishing and subscribing are granted separately")
  func publishAndSubscribe() {
    let permissions = Permissions(publish: ["devices/7/#"], subscribe: ["commands/7", "news/+"])
    #expect(permissions.allows(.publish, "devices/7/temperature"))
    #expect(!permissions.allows(.publish, "devices/8/temperature"))
    #expect(!permissions.allows(.publish, "news/today"))
    #expect(permissions.allows(.subscribe, "news/+"))
    #expect(!permissions.allows(.subscribe, "news/#"))
    #expect(!permissions.allows(.subscribe, "devices/7/temperature"))
    #expect(!permissions.allows(.admin))
    #expect(Permissions(publish: [], subscribe: [], admin: true).allows(.admin))
    #expect(Permissions(publish: [], subscribe: [], admin: true).allows(.backup))
    let backup = Permissions(publish: [], subscribe: [], backup: true)
    #expect(Permissions.Privilege.allCases.filter(backup.allows) == [.backup] && !backup.isEmpty)
  }

  @Test("A shared subscription is checked by its filter, without the $share prefix")
  func shared() {
    let permissions = Permissions(publish: [], subscribe: ["jobs/#"])
    #expect(permissions.allows(.subscribe, "$share/workers/jobs/+"))
    #expect(!permissions.allows(.subscribe, "$share/workers/other"))
    #expect(!permissions.allows(.subscribe, "$share/jobs"))
    #expect(!permissions.allows(.publish, "$share/workers/jobs/1"))
  }
}
