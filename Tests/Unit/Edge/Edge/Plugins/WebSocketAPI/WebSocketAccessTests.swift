import Access
import Core
import MQTT
import ShardAPI
import Testing

@testable import Edge

@Suite("Access over WebSocket")
struct WebSocketAccessTests {
  @Test("A client signs in at any time, and every operation needs its rule")
  func operations() throws {
    let fixture = try AccessFixture()
    let client = try fixture.harness.connect(sending: TestClient.upgrade)
    func send(_ text: String) -> String {
      client.sendFrame(text)
      fixture.harness.settle()
      return client.messages().last ?? ""
    }
    let subscribe = "{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"orders/#\"]}"
    let publish = "{\"op\":\"publish\",\"ref\":1,\"topic\":\"orders/1\",\"data\":\"x\"}"
    #expect(send(subscribe).contains("You may not subscribe"))
    #expect(send(publish).contains("\"code\":\"forbidden\""))
    #expect(send("{\"op\":\"presence\",\"enter\":\"orders/1\",\"member\":\"m\"}").contains("\"op\":\"error\""))
    #expect(send("{\"op\":\"auth\",\"token\":\"wrong\"}").contains("\"code\":\"unauthorized\""))
    #expect(send("{\"op\":\"auth\"}").contains("requires a 'token'"))
    #expect(
      send("{\"op\":\"auth\",\"token\":\"\(try fixture.token("writer"))\"}").contains(
        "\"op\":\"authenticated\",\"user\":\"writer\""))
    #expect(send(publish).contains("\"op\":\"published\""))
    #expect(send("{\"op\":\"auth\",\"token\":\"\(try fixture.token("reader"))\"}").contains("\"user\":\"reader\""))
    #expect(send(publish).contains("\"code\":\"forbidden\""))
    #expect(send(subscribe).contains("\"op\":\"subscribed\""))
    #expect(
      send("{\"op\":\"ack\",\"consumer\":\"other\",\"cursor\":\"v1~\(EdgeHarness.cluster)~0.1\"}").contains(
        "\"code\":\"forbidden\""))
  }

  @Test("A client is told before its token expires, and continues with a new one")
  func renewal() throws {
    let fixture = try AccessFixture()
    let harness = fixture.harness
    let clients = try (0..<2).map { _ in try harness.connect(sending: TestClient.upgrade) }
    for client in clients {
      client.sendFrame("{\"op\":\"auth\",\"token\":\"\(try fixture.token("reader", expiresIn: 90))\"}")
      client.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"orders/#\"]}")
    }
    harness.advance(by: .seconds(20))
    #expect(!clients[0].messages().contains { $0.contains("auth-expires") })
    harness.advance(by: .seconds(20))
    #expect(clients[0].messages().filter { $0.contains("auth-expires") }.count == 1)
    clients[0].sendFrame("{\"op\":\"auth\",\"token\":\"\(try fixture.token("reader", expiresIn: 900))\"}")
    harness.advance(by: .seconds(60))
    harness.publish("orders/1", "a coffee")
    #expect(clients[0].messages().contains { $0.contains("a coffee") })
    #expect(clients[1].messages().last == "close 1008" && !clients[1].messages().contains { $0.contains("a coffee") })
  }

  @Test("A rule that is removed ends the connection before the next message")
  func revocation() throws {
    let fixture = try AccessFixture()
    let client = try fixture.harness.connect(sending: TestClient.upgrade)
    client.sendFrame("{\"op\":\"auth\",\"token\":\"\(try fixture.token("reader"))\"}")
    client.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"orders/#\"]}")
    fixture.harness.settle()
    try fixture.setRules(AccessFixture.rules + "\nrevoke user reader")
    fixture.harness.publish("orders/1", "secret")
    #expect(client.messages().last == "close 1008" && !client.messages().contains { $0.contains("secret") })
  }
}
