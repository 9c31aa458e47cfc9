import COpenSSL
import Core
import Sealing
import Testing

@testable import TLS

private let version13 = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]
private let version12 = [
  "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-CHACHA20-POLY1305",
]

@Suite("Records after the handshake")
struct RecordTests {
  private let authority = CertificateAuthority(name: "Test authority")
  private let context: TLSServerContext

  init() throws {
    let (chain, key) = try authority.issue(for: ["localhost"])
    let tickets = SessionTicketSecret(random: [UInt8](repeating: 7, count: 32).span.bytes)
    context = try TLSServerContext(
      [try TLSCertificate(chain: chain, key: key)], applicationProtocols: ["http/1.1"], tickets: tickets)
  }

  private func connect(_ suite: String, configure: (OpaquePointer) -> Void = { _ in }) throws -> Pair {
    let pair = try Pair(context, trusting: authority) { settings in
      configure(settings)
      if version13.contains(suite) { return #expect(SSL_CTX_set_ciphersuites(settings, suite) == 1) }
      SSL_CTX_ctrl(settings, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(TLS1_2_VERSION), nil)
      SSL_CTX_set_cipher_list(settings, suite)
    }
    pair.exchange()
    try #require(String(cString: SSL_CIPHER_get_name(SSL_get_current_cipher(pair.client.handle))) == suite)
    return pair
  }

  private func send(_ bytes: [UInt8], from connection: TLSConnection) {
    #expect(bytes.withUnsafeBytes { connection.send($0) })
  }

  /// Returns the client's next record without sending it.
  private func record(_ bytes: [UInt8], _ pair: Pair) -> [UInt8] {
    send(bytes, from: pair.client)
    defer { pair.clientRecords.output.removeAll() }
    return pair.clientRecords.output.withUnsafeBytes { [UInt8]($0) }
  }

  private func isFailure(_ input: TLSConnection.Input) -> Bool { if case .failed = input { true } else { false } }

  @Test(
    "Data and the end arrive in both directions, with every cipher and in any pieces", arguments: version13 + version12,
    [3, 5000, 1 << 20])
  func roundTrip(suite: String, size: Int) throws {
    let pair = try connect(suite) { SSL_CTX_set_block_padding($0, 64) }
    let parts = [1, 16_384, 16_385].map { count in (0..<count).map { UInt8(truncatingIfNeeded: $0 &* 31) } }
    for part in parts { send(part, from: pair.client) }
    pair.client.finish()
    pair.exchange(inPiecesOf: size)
    for part in parts { send(part, from: pair.server) }
    pair.server.finish()
    pair.exchange()
    #expect(pair.receivedByServer == Array(parts.joined()) && pair.receivedByClient == Array(parts.joined()))
    #expect(pair.serverEnd == .ended && pair.clientEnd == .ended)
  }

  @Test("Data that arrives together with the end of the handshake is not lost")
  func earlyRequest() throws {
    let pair = try Pair(context, trusting: authority)
    while !pair.client.isEstablished {
      try #require(Pair.move(pair.clientRecords, to: pair.server, 1 << 20, &pair.receivedByServer) == .open)
      try #require(Pair.move(pair.serverRecords, to: pair.client, 1 << 20, &pair.receivedByClient) == .open)
    }
    #expect(!pair.server.isEstablished)
    send([1, 2], from: pair.client)
    pair.exchange()
    #expect(pair.receivedByServer == [1, 2])
  }

  @Test(
    "After a record that is changed, repeated or early, nothing is received or sent", arguments: version13 + version12,
    0..<3)
  func wrongRecords(suite: String, number: Int) throws {
    let pair = try connect(suite)
    let records = (1...3).map { record([$0], pair) }
    let wrong = [records[0], records[2], Array(records[1].dropLast()) + [~records[1].last!]]
    pair.clientRecords.output.append(records[0] + wrong[number] + records[1])
    pair.exchange()
    #expect(pair.receivedByServer == [1] && isFailure(pair.serverEnd) && isFailure(pair.clientEnd))
    #expect(![UInt8(1)].withUnsafeBytes { pair.server.send($0) })
  }

  @Test(
    "A client changes its keys, and the server changes its own once for any number of requests", arguments: version13,
    [false, true])
  func newKeys(suite: String, isRequested: Bool) throws {
    let pair = try connect(suite)
    for number: UInt8 in 1...3 {
      SSL_key_update(pair.client.handle, isRequested ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED)
      send([number], from: pair.client)
    }
    pair.exchange()
    send([4], from: pair.server)
    let data = 23
    let update = 27
    #expect(pair.serverRecords.output.count == data + (isRequested ? update : 0))
    pair.exchange()
    #expect(pair.receivedByServer == [1, 2, 3] && pair.receivedByClient == [4])
  }

  @Test("The keys change before they have protected too many records")
  func keyLimit() throws {
    let pair = try connect(version13[0])
    pair.server.recordsWithThisKey = TLSConnection.recordsPerKey - 1
    for number: UInt8 in 1...3 { send([number], from: pair.server) }
    let data = 23
    let update = 27
    #expect(pair.serverRecords.output.count == 3 * data + update)
    pair.exchange()
    #expect(pair.receivedByClient == [1, 2, 3])
  }

  @Test("A client of TLS 1.2 cannot begin another handshake")
  func renegotiation() throws {
    let pair = try connect(version12[0])
    SSL_renegotiate(pair.client.handle)
    SSL_do_handshake(pair.client.handle)
    pair.exchange()
    #expect(isFailure(pair.serverEnd) && pair.clientEnd == .failed(TLSError("no renegotiation")))
  }

  @Test("A device that asks for small records gets them", arguments: [version13[0], version12[0]])
  func smallRecords(suite: String) throws {
    let pair = try connect(suite) { SSL_CTX_set_tlsext_max_fragment_length($0, UInt8(TLSEXT_max_fragment_length_512)) }
    send([UInt8](repeating: 9, count: 2000), from: pair.server)
    #expect((512..<550).contains(pair.serverRecords.output.withUnsafeBytes { Int($0[3]) << 8 | Int($0[4]) }))
    pair.exchange()
    #expect(pair.receivedByClient.count == 2000)
  }
}
