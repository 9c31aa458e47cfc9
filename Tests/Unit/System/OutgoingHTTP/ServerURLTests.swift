import OutgoingHTTP
import Core
import Testing

@Suite("Node addresses")
struct ServerURLTests {
  @Test("Addresses may omit the scheme, the port and the path")
  func known() throws {
    let known: [(String, String, UInt16, String)] = [
      ("http://127.0.0.1:8080", "127.0.0.1", 8080, ""), ("http://node", "node", 80, ""),
      ("node:9000", "node", 9000, ""), ("node", "node", 8080, ""),
      ("HTTP://Node:1/", "Node", 1, ""), ("http://[::1]:8080/base/", "::1", 8080, "/base"), ("[::1]", "::1", 8080, ""),
      ("http://[fe80::1%25eth0]:1", "fe80::1%25eth0", 1, ""), ("node:80/my node", "node", 80, "/my node"),
    ]
    for (text, host, port, path) in known {
      #expect(try ServerURL(reading: text) == ServerURL(host: host, port: port, basePath: path), "\(text)")
    }
    #expect(try ServerURL(reading: "https://node/") == ServerURL(host: "node", port: 443, isSecure: true))
    #expect(try ServerURL(reading: "http://[::1]:8080/base/").description == "http://[::1]:8080/base")
  }

  @Test(
    "Invalid addresses are refused",
    arguments: [
      "", "http://", "ftp://node", "http://node:0", "http://node:65536", "http://node:x", "http://node:", "http://[::1",
      "http://[::1]x", "http://user@node", "http://node?x", "http://a b", "http:///node", "http://a\0b",
      // No request to these could ever be sent.
      "http://[no:address]", "http://a\\b", "http://a%2Fb",
    ])
  func refused(text: String) {
    #expect(throws: TextParseError.self) { try ServerURL(reading: text) }
  }
}
