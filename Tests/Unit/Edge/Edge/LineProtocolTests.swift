import Testing

@testable import Edge

/// The example of `docs/internals/adding-a-protocol.md`.
@Suite("A protocol that is not built in")
struct LineProtocolTests {
  @Test("Publishes and subscribes, next to the other protocols")
  func messages() throws {
    let harness = try EdgeHarness()
    let subscriber = try harness.connect(speaking: LineProtocol())
    let publisher = try harness.connect(speaking: LineProtocol())
    subscriber.send("SUB orders/+\n")
    harness.settle()
    publisher.send("PUB orders/42 two coffees\nPUB orders/43 one tea\n")
    harness.settle()
    #expect(publisher.readText().split(separator: "\n").allSatisfy { $0.hasPrefix("OK ") })
    harness.publish("orders/44", "over HTTP")
    let lines = subscriber.readText().split(separator: "\n")
    #expect(lines.count == 3)
    for (line, text) in zip(lines, ["two coffees", "one tea", "over HTTP"]) { #expect(line.contains("\"data\":\"\(text)\"")) }
  }

  @Test("Accepts commands in pieces, and explains what is wrong")
  func errors() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(speaking: LineProtocol())
    for piece in ["PU", "B a", " b", "\nHELLO\nPUB a/# b\nSUB a\nSUB b\n"] {
      client.send(piece)
      harness.settle()
    }
    let lines = client.readText().split(separator: "\n")
    #expect(lines.filter { $0.hasPrefix("ERR ") }.count == 3)
    #expect(lines.filter { $0.hasPrefix("OK ") }.count == 1)
  }

  @Test("Receives everything after a pause, at its own pace")
  func slowClient() throws {
    let harness = try EdgeHarness { $0.fanout.readerBuffer = 64 << 10 }
    let client = try harness.connect(speaking: LineProtocol(), buffer: 4096)
    client.send("SUB a\n")
    harness.settle()
    client.isStalled = true
    let text = String(repeating: "x", count: 1000)
    for number in 0..<500 { harness.publish("a", "\(number) \(text)") }
    client.isStalled = false
    harness.settle()
    let lines = client.readText().split(separator: "\n")
    #expect(lines.count == 500)
    for (number, line) in lines.enumerated() { #expect(line.contains("\"data\":\"\(number) x")) }
  }
}
