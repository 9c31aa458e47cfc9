import Access
import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Edge

@Suite("Anonymous clients are divided by their addresses")
struct AnonymousClientTests {
  private static let memory = 64 << 20
  private static let rules = "anyone subscribe news/#, publish news"
  private static let office = "198.51.100.7"
  private static let attacker = "203.0.113.66"

  /// Two event loops of one node, with room for 150 users and viewers.
  private let first: EdgeHarness
  private let second: EdgeHarness

  init() throws {
    let access = SharedAccess(try AccessFixture.control(Self.rules))
    func loop(_ number: Int) throws -> EdgeHarness {
      try EdgeHarness(shards: 1, number: number) {
        $0.access = access
        $0.maximumConnections = 160
        $0.memory = Self.memory
        $0.userMemory = 1 << 20
      }
    }
    (first, second) = (try loop(0), try loop(1))
    second.loop.clientCounts = first.loop.clientCounts
  }

  private func send(_ text: String, from address: String, to loop: EdgeHarness? = nil, reads: Bool = true) throws
    -> TestClient
  {
    let client = try (loop ?? first).connect(from: address)
    client.isStalled = !reads
    client.send(text)
    (loop ?? first).settle()
    return client
  }

  private func view(
    _ query: String = "topic=news", from address: String, claims: String? = nil, on loop: EdgeHarness? = nil
  )
    throws -> TestClient
  {
    let token = try claims.flatMap { try TokenSigner(secret: AccessFixture.secret).sign(claims: Bytes($0)) }
    let credentials = token.map { "Authorization: Bearer \($0)" } ?? "User-Agent: test"
    return try send(request("/v1/events?\(query)", eventStream, credentials), from: address, to: loop)
  }

  private func isServed(_ client: TestClient) -> Bool {
    !client.hasEnded && client.unread.starts(with: "HTTP/1.1 200".utf8)
  }

  /// The notice must not guess which address is to blame.
  private var isReportedAsFull: Bool {
    let notices = first.edge.report().plugins.notices.filter { $0.contains("the node has reached --") }
    return !notices.isEmpty && !notices.contains { $0.contains(Self.attacker) || $0.contains(Self.office) }
  }

  // MARK: Connections

  @Test("Silent sockets displace no viewer, from however many addresses, and a user still gets in")
  func silentSockets() throws {
    let viewers = try (0..<140).map { _ in try view(from: Self.office) }
    for number in 0..<200 { _ = try first.connect(from: "203.0.113.\(number)") }
    #expect(isServed(try view(from: "192.0.2.1", claims: #"{"sub":"ann"}"#)))
    #expect(viewers.allSatisfy(isServed))
    #expect(first.edge.connectionCount <= 160)
  }

  @Test("A client that is slow to begin outlasts a flood of silent sockets from another address")
  func slowClient() throws {
    let slow = try first.connect(from: Self.office)
    for _ in 0..<400 { _ = try first.connect(from: Self.attacker) }
    slow.send(request("/v1/events?topic=news", eventStream))
    first.settle()
    #expect(isServed(slow))
    #expect(isReportedAsFull)
  }

  @Test(
    "One address can use all room, and then gives way to others, whatever tokens or IPv6 prefixes it uses",
    arguments: ["nothing", "tokens", "prefixes"])
  func largestGivesWay(multiplies: String) throws {
    func crowd(_ number: Int) throws -> TestClient {
      try view(
        from: multiplies == "prefixes" ? "2001:db8:7:\(number)::1" : Self.attacker,
        claims: multiplies == "tokens" ? #"{"jti":"\#(number / 40)"}"# : nil)
    }
    let crowded = try (0..<150).map(crowd)
    #expect(crowded.allSatisfy(isServed))
    let others = try (0..<20).map { _ in try view(from: Self.office) }
    let user = try view(from: Self.attacker, claims: #"{"sub":"ann"}"#)
    let refusal = try #require(try crowd(150).responses().first)
    #expect(refusal.status == 503 && refusal["Retry-After"] != nil)
    #expect(refusal.body.contains("--max-connections") && refusal.body.contains("129"))
    #expect(others.allSatisfy(isServed) && isServed(user))
    #expect(crowded.map(isServed) == crowded.indices.map { $0 < 129 })
    #expect(isReportedAsFull)
  }

  @Test("An address that has filled one event loop gives way to the visitors of another")
  func otherLoop() throws {
    let crowded = try (0..<150).map { _ in try view(from: Self.attacker) }
    let others = try (0..<8).map { _ in try view(from: Self.office, on: second) }
    first.advance(by: .seconds(1))
    second.advance(by: .seconds(1))
    #expect(others.allSatisfy(isServed))
    #expect(crowded.count(where: isServed) == 142)
  }

  @Test("An address that has filled the node with new user names gives way to a user at another")
  func names() throws {
    let crowded = try (0..<151).map { try view(from: Self.attacker, claims: #"{"sub":"guest-\#($0)"}"#) }
    #expect(crowded.count(where: isServed) == 150)
    #expect(isServed(try view(from: Self.office, claims: #"{"sub":"ann"}"#)))
    #expect(crowded.count(where: isServed) == 149 && isReportedAsFull)
  }

  @Test("One turn closes a bounded number of connections")
  func closedPerTurn() throws {
    let loop = try AccessFixture(Self.rules).harness
    for _ in 0..<AddressShares.closedPerTurn + 5 { _ = try loop.connect(from: Self.attacker) }
    loop.edge.addressShares.makeRoom(.pending, while: { true })
    #expect(loop.edge.addressShares.count(.pending) == 5)
  }

  // MARK: Memory

  /// They weigh about 160 KiB, of which 64 are free.
  private func filters(_ name: String) -> String {
    (0..<16).map { "topic=news/\(name)/\($0)/%23" }.joined(separator: "&")
  }

  @Test("When the filters of anonymous clients have used up their memory, the address with most gives way")
  func filterMemory() throws {
    let crowded = try (0..<15).map { try view(filters("a\($0)"), from: Self.attacker, claims: #"{"jti":"\#($0)"}"#) }
    #expect(crowded.last?.responses().map(\.status) == [429])
    let others = try (0..<3).map { try view(filters("b\($0)"), from: Self.office) }
    #expect(others.allSatisfy(isServed))
    #expect(first.edge.access.everybody.meter.update { $0.filterBytes } <= 1 << 20)
    #expect(isReportedAsFull)
  }

  @Test("When the unfinished input of visitors has used up their memory, the address with most gives way")
  func inputMemory() throws {
    let beginning = "POST /v1/topics/news HTTP/1.1\r\nHost: h\r\nContent-Length: 99000\r\n\r\n"
    let part = beginning + String(repeating: "x", count: 98_000)
    let slow = try send(part, from: Self.office)
    let crowded = try (0..<30).map { _ in try send(part, from: Self.attacker) }
    #expect(!slow.hasEnded && crowded.prefix(10).allSatisfy(\.hasEnded))
  }

  @Test("An address that has used up the shapes of filters leaves some for another")
  func shapes() throws {
    func deep(_ levels: Int) -> String { "topic=news" + String(repeating: "/%2B", count: levels - 1) }
    #expect(isServed(try view(deep(105), from: Self.attacker)))
    #expect(!isServed(try view(deep(7), from: Self.attacker)))
    #expect(isServed(try view(deep(7), from: Self.office)))
  }

  @Test("Sockets count for the memory of the node, also after their connections have ended", arguments: [false, true])
  func sockets(ends: Bool) throws {
    first.loop.countsSockets = true
    let room = 1 << 20
    first.loop.residentSize = Self.memory / 16 * 13 - room
    let viewers = try (0..<5).map { _ in try view(from: Self.office) }
    let download = request("/tidings.js", ends ? "Connection: close" : "Connection: keep-alive")
    for _ in 0..<5 { _ = try send(download, from: Self.attacker, reads: false) }
    first.advance(by: .seconds(5))
    #expect(first.loop.clientCounts[.socketBytes] > 5 * 50_000)
    for _ in 0..<15 { _ = try send(download, from: Self.attacker, reads: false) }
    first.advance(by: .milliseconds(5))
    #expect(first.loop.clientCounts[.socketBytes] <= room)
    #expect(viewers.allSatisfy(isServed))
    #expect(first.edge.report().plugins.notices.contains { $0.contains(" \(Self.attacker) ") })
  }

  @Test("Near its memory, a node closes a bounded number of connections in one step")
  func closedPerStep() throws {
    let loop = try EdgeHarness(shards: 1) {
      $0.access = first.edge.settings.access
      $0.memory = Self.memory
    }
    for _ in 0..<MemoryPressure.closedPerStep + 5 { _ = try view(from: Self.attacker, on: loop) }
    loop.loop.residentSize = 2 * Self.memory
    while loop.edge.connectionCount > MemoryPressure.closedPerStep { loop.advance(by: .milliseconds(1)) }
    #expect(loop.edge.connectionCount == 5)
  }

  @Test(
    "A connection ends when its client has the last response, or has read nothing for too long",
    arguments: [true, false])
  func lingering(reads: Bool) throws {
    first.loop.countsSockets = true
    let client = try send(request("/tidings.js", "Connection: close"), from: Self.office, reads: false)
    first.advance(by: .seconds(5))
    #expect(first.edge.connectionCount == 1)
    client.isStalled = !reads
    first.advance(by: reads ? .seconds(3) : first.edge.settings.writeTimeout)
    #expect(!reads || client.responses().map(\.status) == [200])
    #expect(first.edge.connectionCount == 0)
    #expect(ClientCount.allCases.allSatisfy { first.loop.clientCounts[$0] == 0 })
  }

  @Test("What the container is charged for counts, although the node knows nothing of it")
  func container() throws {
    first.loop.containerSize = Self.memory / 16 * 13 + 1
    first.advance(by: .seconds(1))
    #expect(try view(from: Self.office, claims: #"{"sub":"ann"}"#).responses().map(\.status) == [503])
    first.loop.containerSize = Self.memory / 2
    first.advance(by: .seconds(1))
    #expect(isServed(try view(from: Self.office, claims: #"{"sub":"ann"}"#)))
  }

  // MARK: Tables

  @Test("One address cannot use up the visitors' half of a table, and all of them no more than that")
  func rows() {
    var quota = Quota(count: 16_000)
    func fill(_ address: String) -> Int {
      let (owner, before) = (Owner(anonymousAt: address), quota.total.count)
      while quota.allows(Quota.Amount(count: 1), for: owner) { quota.add(Quota.Amount(count: 1), for: owner) }
      return quota.total.count - before
    }
    #expect([fill(Self.attacker), fill(Self.office)] == [6000, 8])
    for number in 0..<300 { _ = fill("2001:db8:\(number)::/48") }
    #expect(quota.total.count == 8000)
  }

  @Test("The ranking names the network with most, and its oldest or newest connection", arguments: [true, false])
  func ranking(isOldestFirst: Bool) throws {
    var random = SeededGenerator(seed: 3)
    let networks = try (0..<12).map { try #require(RemoteAddress(host: "192.0.2.\($0)")) }
    var holdings = Holdings(isOldestFirst ? .oldestFirst : .newestFirst)
    var model: [(slot: UInt32, network: RemoteAddress, amount: Int)] = []
    for _ in 0..<2000 {
      let entry = (
        slot: UInt32(random.next() % 30), network: networks[Int(random.next() % 12)], amount: Int(random.next() % 3)
      )
      holdings.set(entry.amount, in: entry.slot, of: entry.network)
      model.removeAll { $0.slot == entry.slot }
      if entry.amount > 0 { model.insert(entry, at: isOldestFirst ? model.count : 0) }
      let sums = Dictionary(model.map { ($0.network, $0.amount) }, uniquingKeysWith: +)
      let most = sums.values.max()
      try #require(holdings.largest?.amount == most)
      try #require(holdings.largest?.slot == model.first { sums[$0.network] == most }?.slot)
    }
  }
}
