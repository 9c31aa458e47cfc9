import Core
import Testing

@testable import Mercure

@Suite("Mercure's topic selectors")
struct TopicSelectorTests {
  private func check(_ kind: TopicSelector.Kind, _ text: String, matches: [String], not others: [String]) throws {
    let hub = HubTopics(prefix: "@hub/")
    let selector = try TopicSelector(kind, Bytes(text))
    let filters = try selector.patterns.map { try hub.filter($0.filterLevels, in: .public) }
    for name in matches + others {
      let topic = Bytes(name)
      let isMatch = selector.matches(topic.bytes)
      let isFound = try hub.topic(topic, in: .public).bytes.withUnsafeBytes { own in
        filters.contains { $0.matches(own) }
      }
      #expect(isMatch == matches.contains(name), "\(text) and \(name)")
      #expect(isFound || !isMatch, "\(filters) lack \(name)")
    }
  }

  @Test("A template matches its expansions and itself")
  func templates() throws {
    try check(.template, "*", matches: ["a", "/", "a/b#c"], not: [])
    try check(.template, "a+b#c^}", matches: ["a+b#c^}"], not: ["a", "a+b#c^}d"])
    try check(
      .template, "/b/{id}", matches: ["/b/1", "/b/a%2Fb", "/b/", "/b/{id}"], not: ["/b", "/b/1/2", "/b/1?a=b"])
    try check(.template, "/{a}/x{b}.json", matches: ["/1/x2.3.json"], not: ["/1/2.json", "/1/x.jso", "/1/x2.jsonp"])
    try check(.template, "/u/1/{?topic}", matches: ["/u/1/", "/u/1/?topic=%2Fb"], not: ["/u/1/x", "/u/1/?other=1"])
    try check(.template, "/s{?a,b}", matches: ["/s?a=1&b=2", "/s?b=2"], not: ["/s&b=2"])
    try check(.template, "/s{/a}{/b}", matches: ["/s", "/s/1", "/s/1/2"], not: ["/s1", "/s/1/2/3"])
    try check(.template, "/f/{+path}", matches: ["/f/a/b?c#d"], not: ["/f", "/g/a"])
    try check(.exact, "/b/{id}", matches: ["/b/{id}"], not: ["/b/1"])
  }

  @Test("A variable can end at any of several places")
  func ambiguous() throws {
    try check(.template, "/c/{a}-{b}", matches: ["/c/a-b", "/c/-", "/c/a-b-c"], not: ["/c/a", "/c/a-b/c"])
    try check(.template, "/b/{id}{._format}", matches: ["/b/1", "/b/1.json"], not: ["/b/1/2"])
    try check(.template, "{+a}/x{b}{c}{d}y{e}", matches: ["/xy", "a/x/x1y2"], not: ["/x/y", "/xy/"])
    let longest = String(repeating: "x", count: PatternAutomaton.maximumLength - 2)
    try check(.template, "{a}\(longest){b}", matches: [longest, "x\(longest)y"], not: [String(longest.dropLast())])
    #expect(throws: TopicError.self) { try TopicSelector(.template, Bytes("{a}x\(longest){b}")) }
    try check(.urlPattern, "/*/:b", matches: ["/a/b/c", "//c?d"], not: ["/a", "/a/"])
  }

  @Test("A variable stands only for what a URI can contain, and never for a part of an escape")
  func escapes() throws {
    try check(.template, "/{+a}", matches: ["/%2f"], not: ["/%", "/%2", "/%zz", "/a b", "/é"])
    try check(.template, "/{a}1", matches: ["/%201"], not: ["/%21"])
    try check(.template, "/{a}1{b}", matches: ["/%201"], not: ["/%21", "/%12"])
  }

  @Test("What is no template is a plain topic")
  func plain() throws {
    for text in ["{", "{}", "{a b}", "{a-b}", "{a.}", "{a:0}", "{=a}", "{a}}"] {
      try check(.template, text, matches: [text], not: ["a", "a}"])
    }
    try check(.template, "a b{c}", matches: ["a b{c}"], not: ["a b"])
  }

  @Test("A URL pattern matches any query and fragment")
  func urlPatterns() throws {
    try check(.urlPattern, "/b/:id", matches: ["/b/a:b", "/b/1?a=/", "/b/1#x"], not: ["/b/", "/b/1/2"])
    try check(.urlPattern, "/b/:id?", matches: ["/b", "/b/1"], not: ["/b/"])
    try check(.urlPattern, "/b/:rest+", matches: ["/b/1/2"], not: ["/b"])
    try check(
      .urlPattern, "/:type/a%2Fb{/:who}?", matches: ["/x/a%2Fb", "/x/a%2Fb/y"], not: ["/x/a%2Fbc", "/x/a%2Fb/y/z"])
    try check(
      .urlPattern, "https://a.b:80/*", matches: ["https://a.b:80/", "https://a.b:80/c/d"], not: ["https://a.b:81/"])
    try check(.urlPattern, "https://*.b/c", matches: ["https://a.b/c"], not: ["https://evil/a.b/c"])
    try check(.urlPattern, "https://:name.b/:id", matches: ["https://a.b/c"], not: ["https://a.a.b/c"])
    try check(.urlPattern, "https://a.b", matches: ["https://a.b/c"], not: ["https://a.bc"])
  }

  @Test("What is malformed, or would be slow, is refused")
  func refused() {
    for text in ["", "a\n", "{?a,b,c,d,e}"] {
      #expect(throws: TopicError.self, "\(text)") { try TopicSelector(.template, Bytes(text)) }
    }
    for text in ["/(a+)+", "/{a", "/a}", "/a\\", "/{a}+", "/a?b=c"] {
      #expect(throws: TopicError.self, "\(text)") { try TopicSelector(.urlPattern, Bytes(text)) }
    }
  }

  @Test("An index matches what its list does")
  func index() throws {
    let texts = ["{+x}z", "a", "a/{x}", "a/{x}/c", "a/b", "a/b/{x}/d", "é"]
    let topics = ["0", "0z", "a", "a/", "a/b", "a/b/c", "a/b/c/d", "a/b/d", "a/c", "a/~/c", "ab", "é", "éz"]
    for choice in 0..<1 << texts.count {
      var list = SelectorList()
      for (bit, text) in texts.enumerated() where choice >> bit & 1 == 1 {
        try list.add(TopicSelector(.template, Bytes(text)))
      }
      let index = try SelectorIndex(list)
      for name in topics {
        let topic = Bytes(name)
        let agrees = index.matches(topic.bytes) == list.matches(topic.bytes)
        #expect(agrees, "\(list.key.text) and \(name)")
      }
    }
  }

  @Test("Only many patterns with variables weigh more than their memory")
  func surcharge() throws {
    var list = SelectorList()
    for number in 0..<100 { try list.add(TopicSelector(.exact, Bytes("/\(number)"))) }
    for number in 0..<MercureLimits.cheapPatterns { try list.add(TopicSelector(.template, Bytes("{+a}\(number)"))) }
    #expect(list.surcharge == 0)
    try list.add(TopicSelector(.urlPattern, Bytes("/*x")))
    #expect(list.surcharge == MercureLimits.patternSurcharge)
  }

  @Test("A grant for the text of a selector does not cover what that selects")
  func covering() throws {
    let grant = try TopicSelector(.urlPattern, Bytes(":name"))
    #expect(grant.covers(try TopicSelector(.exact, Bytes("a"))))
    for text in ["*", "{+all}"] { #expect(!grant.covers(try TopicSelector(.template, Bytes(text)))) }
  }
}
