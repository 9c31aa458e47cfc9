import Core
import Testing

@testable import Edge

@Suite("Streams as HTTP bodies")
struct StreamFramingTests {
  private let lines = "Accept: application/x-ndjson"

  private func text(_ chunk: [UInt8]) -> String { String(decoding: chunk, as: UTF8.self) }

  @Test(
    "In HTTP/1.1 each message is one chunk, for subscribers of one shard and of several",
    arguments: [
      ("topic=a", "Accept: text/event-stream"), ("topic=%23", "Accept: text/event-stream"),
      ("topic=%23&format=json", "Accept: text/event-stream"),
      ("topic=%23", "Accept: application/x-ndjson"),
    ])
  func chunks(query: String, accept: String) throws {
    let harness = try EdgeHarness()
    // Another audience causes the first rendering of each message.
    let other = try harness.connect(sending: request("/v1/events?topic=b&\(query)", accept))
    let client = try harness.connect(sending: request("/v1/events?\(query)", accept))
    #expect(String(decoding: client.received, as: UTF8.self).contains("\r\nTransfer-Encoding: chunked\r\n"))
    let begun = client.chunks.count
    for number in 0..<50 { harness.publish("a", "message \(number)", settling: number % 7 == 0) }
    harness.settle()
    let messages = client.chunks.dropFirst(begun).map(text)
    #expect(messages.count == 50)
    for (number, message) in messages.enumerated() {
      #expect(message.contains("message \(number)") && message.hasSuffix(accept == lines ? "}\n" : "\n\n"))
    }
    #expect(
      other.chunks.suffix(50).map { text($0).split(separator: "\n").last }
        == messages.map { $0.split(separator: "\n").last })
  }

  @Test("Messages that are read from the log, heartbeats and gaps are single chunks as well")
  func ownChunks() throws {
    let harness = try EdgeHarness()
    for number in 0..<20 { harness.publish("a", "\(number)") }
    let client = try harness.connect(sending: request("/v1/events?topic=a&cursor=v1~000000000000~3.7", lines))
    #expect(client.chunks.count == 21 && text(client.chunks[0]).hasPrefix("{\"gap\":"))
    harness.advance(by: .seconds(16))
    #expect(client.chunks.last == Array("\n".utf8))
  }

  @Test(
    "HTTP/1.0 clients receive the same messages without chunks, until the connection closes",
    arguments: [
      ("topic=a", "Accept: text/event-stream"), ("topic=%23&format=json", "Accept: text/event-stream"),
      ("topic=a", "Accept: application/x-ndjson"),
    ])
  func oldClients(query: String, accept: String) throws {
    let harness = try EdgeHarness()
    let old = try harness.connect(sending: "GET /v1/events?\(query) HTTP/1.0\r\n\(accept)\r\n\r\n")
    let new = try harness.connect(sending: request("/v1/events?\(query)", accept))
    let oldBegun = old.body.count
    let newBegun = new.body.count
    for number in 0..<10 { harness.publish("a", "\(number)") }
    harness.advance(by: .seconds(16))
    let head = String(decoding: old.received.prefix(old.bodyStart ?? 0), as: UTF8.self)
    #expect(!head.contains("Transfer-Encoding") && head.contains("Connection: close\r\n"))
    #expect(old.body.dropFirst(oldBegun) == new.body.dropFirst(newBegun) && new.body.count > newBegun)
    harness.edge.drain(over: .zero)
    harness.settle()
    #expect(old.hasEnded && new.hasEnded)
    #expect(String(decoding: new.received.suffix(7), as: UTF8.self) == "\r\n0\r\n\r\n")
    #expect(!String(decoding: old.received, as: UTF8.self).contains("0\r\n\r\n"))
  }

  @Test("The status stream is chunked as well")
  func status() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/cluster/events"))
    harness.pages.respondToAll("{\"nodes\":[]}")
    harness.settle()
    #expect(client.chunks.map(text).last == "data: {\"nodes\":[]}\n\n")
  }

  @Test("HEAD returns the headers of a stream, and no body")
  func head() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/events?topic=a", method: "HEAD", eventStream))
    #expect(client.hasEnded && client.bodyStart == client.received.count)
  }
}
