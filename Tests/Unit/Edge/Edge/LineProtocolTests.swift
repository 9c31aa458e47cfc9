import Testing

/// The example of `docs/internals/adding-a-protocol.md`. `EveryProtocolTests` runs it too.
@Suite("A protocol that is not built in")
struct LineProtocolTests {
  @Test("Publishes and subscribes, next to the other protocols")
  func messages() throws {
    let harness = try EdgeHarness()
    let subscriber = try harness.connect(speaking: LinePlugin.listener)
    let publisher = try harness.connect(speaking: LinePlugin.listener)
    subscriber.send("SUB orders/+\n")
    harness.settle()
    publisher.send("PUB orders/42 two coffees\nPUB orders/43 one tea\n")
    harness.settle()
    #expect(publisher.readText().split(separator: "\n").allSatisfy { $0.hasPrefix("OK ") })
    harness.publish("orders/44", "over HTTP")
    let lines = subscriber.readText().split(separator: "\n")
    #expect(lines == ["MSG orders/42 two coffees", "MSG orders/43 one tea", "MSG orders/44 over HTTP"])
  }

  @Test("Accepts commands in pieces, and explains what is wrong")
  func errors() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(speaking: LinePlugin.listener)
    for piece in ["PU", "B a", " b", "\nHELLO\nPUB a/# b\nSUB a\nSUB b\n"] {
      client.send(piece)
      harness.settle()
    }
    let lines = client.readText().split(separator: "\n")
    #expect(lines.filter { $0.hasPrefix("ERR ") }.count == 3)
    #expect(lines.filter { $0.hasPrefix("OK ") }.count == 1)
  }
}
