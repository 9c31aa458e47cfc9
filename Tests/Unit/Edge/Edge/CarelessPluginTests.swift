import Access
import Consumers
import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Edge

/// A protocol that has no thought for limits, and ignores every refusal. It copies its input until a line is
/// complete. Then each `p` in it becomes a message, and each `c` a command.
private final class CarelessProtocol: ClientProtocol {
  static let payload = Bytes(String(repeating: "x", count: 1000))

  let profile: ClientProfile
  private var commands = 0
  private var line: [UInt8] = []

  init(_ transport: Transport) { profile = ClientProfile(transport) }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    let input = Bytes(copying: input.bytes).array
    line += input
    guard line.last == UInt8(ascii: "\n") else { return input.count }
    // Only users have consumers.
    try! client.signIn(as: "ann")
    for byte in exchange(&line, with: []) {
      if byte == UInt8(ascii: "p") { _ = try? client.publish(Self.payload, to: Bytes("a")) }
      guard byte == UInt8(ascii: "c") else { continue }
      let command = ConsumerOperation.open(
        name: client.owner.qualify("c\(commands)"), filters: [try! Filter("a")],
        cursor: Cursor(cluster: EdgeHarness.cluster, positions: []))
      client.ask(ShardID(0), .consumer(command)) { (_: Result<Consumer, Problem>) in }
      commands += 1
    }
    return input.count
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {}
}

private struct CarelessPlugin: Plugin {
  static let listener = ListenerProtocol(
    "Careless", option: "careless", tlsOption: "careless-tls", applicationProtocols: [])

  func install(in registry: Registry) {
    let transport = registry.transport("careless")
    registry.listeners[Self.listener] = Registry.Listener(makeSession: { CarelessProtocol(transport) })
  }
}

@Suite("A plug-in that has no thought for limits is bounded all the same")
struct CarelessPluginTests {
  private let harness: EdgeHarness

  init() throws {
    let control = try AccessFixture.control("anyone publish a, subscribe a, writes 20kB/min")
    harness = try EdgeHarness(shards: 1) {
      $0.access = SharedAccess(control)
      $0.userMemory = 256 << 10
      $0.morePlugins = [CarelessPlugin()]
    }
  }

  private func send(_ letter: Character, times count: Int) throws {
    try harness.connect(speaking: CarelessPlugin.listener).send(String(repeating: letter, count: count) + "\n")
    harness.settle()
  }

  private var storedBytes: Int { harness.shards[0].log.reduce(0) { $0 + $1.count } }
  private var storedCommands: Int {
    (0..<2000).count { harness.shards[0].cursor(ofConsumer: "user:ann\0c\($0)") != nil }
  }

  @Test("Its messages end at the limit, over all connections, and continue as the limit returns")
  func messages() throws {
    for _ in 0..<3 { try send("p", times: 500) }
    #expect((19_000..<22_000).contains(storedBytes))
    harness.advance(by: .seconds(30))
    try send("p", times: 500)
    #expect((29_000..<32_000).contains(storedBytes))
  }

  @Test("Its commands use up the same limit")
  func commands() throws {
    try send("c", times: 2000)
    #expect((100...20_000 / RecordLayout.headerSize).contains(storedCommands))
    try send("p", times: 1)
    #expect(storedBytes == 0)
  }

  @Test("The input that it copies and never reports ends at the budget for memory")
  func input() throws {
    let clients = try (0..<20).map { _ in try harness.connect(speaking: CarelessPlugin.listener) }
    let piece = String(repeating: "x", count: 32 << 10)
    for client in clients {
      for _ in 0..<4 where !client.hasEnded {
        client.send(piece)
        harness.settle()
      }
    }
    #expect((1...4).contains(harness.edge.connectionCount))
  }
}
