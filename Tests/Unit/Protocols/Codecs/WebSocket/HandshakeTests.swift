import Core
import Testing
import WebSocket

@Suite struct HandshakeTests {
  private static let plain = [
    ("Host", "server.example.com"), ("Upgrade", "websocket"), ("Connection", "Upgrade"),
    ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="), ("Sec-WebSocket-Version", "13"),
  ]

  private func handshake(
    _ fields: [(String, String)], protocols: [StaticString] = ["chat", "superchat"], allowsCompression: Bool = true
  ) -> WebSocketHandshake {
    var handshake = WebSocketHandshake(protocols: protocols, allowsCompression: allowsCompression)
    for (name, value) in fields {
      handshake.addField(name: Bytes(name).bytes, value: Bytes(value).bytes)
    }
    return handshake
  }

  private func response(_ more: [(String, String)], without: String = "") throws(WebSocketHandshakeError)
    -> WebSocketHandshakeResponse
  {
    try handshake(HandshakeTests.plain.filter { $0.0 != without } + more).makeResponse()
  }

  @Test("The example in RFC 6455, section 1.3, is accepted")
  func example() throws {
    let acceptance = try response([])
    #expect(acceptance.accept == Bytes("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="))
    #expect(acceptance.protocolIndex == nil && acceptance.compression == nil)
  }

  @Test("Header names, Upgrade and Connection ignore case, and the values can be lists")
  func cases() throws {
    let fields = [
      ("UPGRADE", "h2c, WebSocket"), ("connection", "keep-alive , UPGRADE"),
      ("sec-websocket-key", " dGhlIHNhbXBsZSBub25jZQ== "), ("SEC-WEBSOCKET-VERSION", "13"),
    ]
    #expect(try handshake(fields).makeResponse().accept == Bytes("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="))
  }

  @Test("Each missing or invalid header has its own error")
  func errors() {
    func expect(_ refusal: WebSocketHandshakeError, without: String, _ more: [(String, String)] = []) {
      #expect(throws: refusal) { try response(more, without: without) }
    }
    expect(.upgradeMissing, without: "Upgrade")
    expect(.upgradeMissing, without: "Upgrade", [("Upgrade", "websockets")])
    expect(.upgradeMissing, without: "Upgrade", [("Upgrade", "websocket x")])
    expect(.connectionNotUpgrade, without: "Connection")
    expect(.connectionNotUpgrade, without: "Connection", [("Connection", "keep-alive")])
    expect(.versionUnsupported, without: "Sec-WebSocket-Version")
    expect(.versionUnsupported, without: "Sec-WebSocket-Version", [("Sec-WebSocket-Version", "8")])
    expect(.versionUnsupported, without: "", [("Sec-WebSocket-Version", "14")])
    expect(.keyInvalid, without: "Sec-WebSocket-Key")
    expect(.keyInvalid, without: "", [("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==")])
    for key in ["", "short", "dGhlIHNhbXBsZSBub25jZQ=", "dGhlIHNhbXBsZSBub25jZQAA", "dGhlIHNhbXBsZSBub25 ZQ=="] {
      expect(.keyInvalid, without: "Sec-WebSocket-Key", [("Sec-WebSocket-Key", key)])
    }
    #expect(
      WebSocketHandshakeError.versionUnsupported.status == 426 && WebSocketHandshakeError.keyInvalid.status == 400)
  }

  @Test("The first subprotocol in the client's list that the server supports is selected")
  func protocols() throws {
    func chosen(_ values: String...) throws -> Int? {
      try response(values.map { ("Sec-WebSocket-Protocol", $0) }).protocolIndex
    }
    #expect(try chosen("superchat, chat") == 1)
    #expect(try chosen("other,chat") == 0)
    #expect(try chosen("other", "superchat") == 1)
    #expect(try chosen("Chat") == nil)
    #expect(try chosen("chatter, superchatter, , ") == nil)
  }

  @Test("The response has all required header fields")
  func responseFields() throws {
    let more = [
      ("Sec-WebSocket-Protocol", "chat"), ("Sec-WebSocket-Extensions", "permessage-deflate; server_max_window_bits=10"),
    ]
    let handshake = handshake(HandshakeTests.plain + more)
    let acceptance = try handshake.makeResponse()
    let fields = written { handshake.append(fieldsOf: acceptance, into: &$0) }
    #expect(
      String(decoding: fields, as: UTF8.self) == """
        Upgrade: websocket\r
        Connection: Upgrade\r
        Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r
        Sec-WebSocket-Protocol: chat\r
        Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover; client_no_context_takeover; \
        server_max_window_bits=10\r

        """)
  }

  @Test(
    "Supported compression offers are accepted",
    arguments: [
      ("permessage-deflate", 15, false),
      ("permessage-deflate; client_max_window_bits", 15, false),
      ("permessage-deflate; client_max_window_bits=8", 15, false),
      ("permessage-deflate;client_max_window_bits=15;server_no_context_takeover;client_no_context_takeover", 15, false),
      ("permessage-deflate; server_max_window_bits=9", 9, true),
      ("permessage-deflate ; server_max_window_bits = \"12\"", 12, true),
      ("permessage-deflate; server_max_window_bits=15", 15, true),
      ("permessage-deflate; server_max_window_bits=8, permessage-deflate; server_max_window_bits=11", 11, true),
      ("x-webkit-deflate-frame, permessage-deflate", 15, false),
      ("permessage-deflate; unknown, permessage-deflate; server_max_window_bits=10", 10, true),
      ("permessage-bzip2; note=\"a, b; c\", permessage-deflate", 15, false),
      ("  ,, permessage-deflate  ", 15, false),
    ])
  func offers(value: String, bits: Int, repeats: Bool) throws {
    let expected = DeflateAgreement(serverWindowBits: bits, repeatsServerWindow: repeats)
    #expect(try response([("Sec-WebSocket-Extensions", value)]).compression == expected)
    let refusing = handshake(HandshakeTests.plain + [("Sec-WebSocket-Extensions", value)], allowsCompression: false)
    #expect(try refusing.makeResponse().compression == nil)
  }

  @Test(
    "Unsupported compression offers are declined, and the handshake succeeds without compression",
    arguments: [
      "permessage-deflate; server_max_window_bits=8", "permessage-deflate; server_max_window_bits",
      "permessage-deflate; server_max_window_bits=16", "permessage-deflate; server_max_window_bits=09",
      "permessage-deflate; server_max_window_bits=7", "permessage-deflate; server_max_window_bits=",
      "permessage-deflate; server_max_window_bits=1", "permessage-deflate; server_max_window_bits=150",
      "permessage-deflate; client_max_window_bits=0", "permessage-deflate; client_max_window_bits=16",
      "permessage-deflate; client_max_window_bits=\"15", "permessage-deflate; server_no_context_takeover=1",
      "permessage-deflate; client_no_context_takeover=true", "permessage-deflate; unknown",
      "permessage-deflate; server_max_window_bits=10; server_max_window_bits=10",
      "permessage-deflate; client_max_window_bits; client_max_window_bits",
      "permessage-deflate; server_no_context_takeover; server_no_context_takeover",
      "permessage-deflate; client_no_context_takeover; client_no_context_takeover", "permessage-deflate;",
      "permessage-deflate x", "permessage-deflate-frame", "mux; max-channels=4", "", ";", "\"",
    ])
  func declined(value: String) throws {
    #expect(try response([("Sec-WebSocket-Extensions", value)]).compression == nil)
  }

  @Test("Offers in repeated header fields are tried in order")
  func repeatedFields() throws {
    let fields = [
      ("Sec-WebSocket-Extensions", "permessage-deflate; bogus"),
      ("Sec-WebSocket-Extensions", "permessage-deflate; server_max_window_bits=13"),
      ("Sec-WebSocket-Extensions", "permessage-deflate"),
    ]
    #expect(try response(fields).compression?.serverWindowBits == 13)
  }

  @Test("The response repeats the window size that the client specified, and no other")
  func compressionResponse() {
    let plain = "permessage-deflate; server_no_context_takeover; client_no_context_takeover"
    #expect(written { DeflateAgreement().append(into: &$0) } == Array(plain.utf8))
    let narrow = DeflateAgreement(serverWindowBits: 11, repeatsServerWindow: true)
    #expect(written { narrow.append(into: &$0) } == Array("\(plain); server_max_window_bits=11".utf8))
  }
}
