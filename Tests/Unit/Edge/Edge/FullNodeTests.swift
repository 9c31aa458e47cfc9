import Access
import Core
import EdgeKit
import Testing

@testable import Edge

@Suite("A node that runs out of connections or memory")
struct FullNodeTests {
  private static let memory = 64 << 20
  private static let rules = """
    anyone     subscribe news/#
    users      publish news, status
    user shop  server, publish news
    user root  admin
    """

  private let fixture: AccessFixture
  private let harness: EdgeHarness

  init() throws {
    fixture = try AccessFixture(Self.rules)
    let control = try AccessFixture.control(Self.rules)
    harness = try EdgeHarness {
      $0.access = SharedAccess(control)
      $0.maximumConnections = 320
      $0.memory = Self.memory
    }
  }

  /// Opens an event stream. Without a user, the client is anonymous.
  private func read(as user: String? = nil) throws -> TestClient {
    let credentials = try user.map { try fixture.bearer($0) } ?? "User-Agent: test"
    return try harness.connect(sending: request("/v1/events?topic=news", "Accept: text/event-stream", credentials))
  }

  private func isServed(_ client: TestClient) -> Bool {
    !client.hasEnded && client.unread.starts(with: "HTTP/1.1 200".utf8)
  }

  /// Connects until the node refuses. Returns the clients that it serves.
  private func fill(as user: String) throws -> [TestClient] {
    var served: [TestClient] = []
    while served.count <= 320 {
      let client = try read(as: user)
      guard isServed(client) else {
        client.close()
        harness.settle()
        break
      }
      served.append(client)
    }
    return served
  }

  private func status(ofPublishBy user: String) throws -> Int? {
    try harness.connect(sending: post("/v1/topics/news", "x", try fixture.bearer(user))).responses().first?.status
  }

  @Test("A user gets a tenth of the connections, and users together leave room for servers")
  func users() throws {
    let held = try (0..<14).map { try fill(as: "user-\($0)") }
    #expect(held.map(\.count) == [32, 32, 32, 32, 32, 32, 32, 16, 16, 16, 16, 12, 0, 0])
    #expect(try status(ofPublishBy: "another") == 503)
    #expect(try status(ofPublishBy: "shop") == 200)
    #expect(isServed(try read(as: "root")))
    #expect(held.joined().allSatisfy(isServed))
  }

  @Test("Anonymous clients can use all that users could, and make room for users")
  func anonymous() throws {
    let visitors = try (0..<300).map { _ in try read() }
    #expect(visitors.allSatisfy(isServed))
    let user = try read(as: "ann")
    let flood = try (0..<400).map { _ in try read() }
    #expect(isServed(user))
    #expect((visitors + flood).count(where: isServed) == 299)
  }

  @Test("Near its memory a node closes a user's connection that holds much, although the user has only that one")
  func largeConnection() throws {
    let topics = (0..<200).map { "&presence=news/\($0)" }.joined()
    let large = try harness.connect(
      sending: request("/v1/events?topic=news\(topics)", "Accept: text/event-stream", try fixture.bearer("eve")))
    let small = try read(as: "ann")
    #expect(isServed(large))
    harness.loop.residentSize = Self.memory / 16 * 13 + 1
    harness.advance(by: .milliseconds(10))
    #expect(!isServed(large) && isServed(small))
  }

  @Test("A node gives its free memory back once, when it has served a crowd")
  func afterCrowd() {
    let crowd = MemoryPressure.readsOfCrowd
    let releases = [crowd - 1, 0, crowd, crowd, 0, 0].map { reads in
      harness.edge.counters.reads += reads
      harness.advance(by: MemoryPressure.crowdInterval)
      return harness.loop.memoryReleases
    }
    #expect(releases == [0, 0, 0, 0, 1, 1])
  }

  @Test("Near its memory a node closes strangers first and users later, and still serves servers")
  func memory() throws {
    let visitors = try (0..<100).map { _ in try read() }
    let (user, server) = (try read(as: "ann"), try read(as: "shop"))
    func grow(toSixteenths part: Int) {
      harness.loop.residentSize = Self.memory / 16 * part + 1
      for _ in 0..<200 { harness.advance(by: .milliseconds(5)) }
    }
    grow(toSixteenths: 12)
    #expect(visitors.allSatisfy(isServed))

    grow(toSixteenths: 13)
    #expect(visitors.count(where: isServed) <= ConnectionBudget.extraPending)
    #expect(isServed(user))
    #expect(try [status(ofPublishBy: "bob"), status(ofPublishBy: "shop")] == [503, 200])

    grow(toSixteenths: 14)
    #expect(!isServed(user) && isServed(server))

    grow(toSixteenths: 8)
    #expect(try status(ofPublishBy: "bob") == 200)
  }
}
