import COpenSSL
import Core
import Sealing
import Testing

@testable import TLS

private let version13 = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]
private let version12 = ["ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-CHACHA20-POLY1305"]

/// The client is OpenSSL, so the two sides share no code for records.
@Suite("Records after the handshake")
struct RecordLayerTests {
  private let authority = CertificateAuthority(name: "Test authority")
  private let context: TLSServerContext

  init() throws {
    let (chain, key) = try authority.issue(for: ["localhost"])
    let tickets = SessionTicketSecret(random: [UInt8](repeating: 7, count: 32).span.bytes)
    context = try TLSServerContext([try TLSCertificate(chain: chain, key: key)], applicationProtocols: ["http/1.1"], tickets: tickets)
  }

  private func connect(_ suite: String, configure: (OpaquePointer) -> Void = { _ in }) throws -> Pair {
    let pair = try Pair(context, trusting: authority) { settings in
      configure(settings)
      if version13.contains(suite) { return #expect(SSL_CTX_set_ciphersuites(settings, suite) == 1) }
      SSL_CTX_ctrl(settings, SSL_CTRL_SET_MAX_PROTO_VERSION, Int(TLS1_2_VERSION), nil)
      SSL_CTX_set_cipher_list(settings, suite)
    }
    pair.exchange()
    try #require(String(cString: SSL_CIPHER_get_name(SSL_get_current_cipher(pair.client.connection))) == suite)
    return pair
  }

  private func send(_ bytes: [UInt8], from connection: TLSConnection) { #expect(bytes.withUnsafeBytes { connection.send($0) }) }

  /// Returns the client's next record without sending it.
  private func record(_ bytes: [UInt8], _ pair: Pair) -> [UInt8] {
    send(bytes, from: pair.client)
    defer { pair.clientRecords.output.removeAll() }
    return pair.clientRecords.output.withUnsafeBytes { [UInt8]($0) }
  }

  private func isFailure(_ input: TLSConnection.Input) -> Bool { if case .failed = input { true } else { false } }

  @Test("Data and the end arrive in both directions, with every cipher and in any pieces", arguments: version13 + version12, [3, 5000, 1 << 20])
  func roundTrip(suite: String, size: Int) throws {
    let pair = try connect(suite) { SSL_CTX_set_block_padding($0, 64) }
    #expect(pair.server.connection == nil, "the memory of the handshake is free")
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

  @Test("If any byte of a record was changed, neither it nor a later one is accepted, and the client is told", arguments: version13 + version12)
  func changedBytes(suite: String) throws {
    for index in record([1, 2, 3], try connect(suite)).indices {
      let pair = try connect(suite)
      let original = record([1, 2, 3], pair)
      var changed = original
      changed[index] ^= 1
      // A changed length includes the bytes that follow.
      for bytes in [changed + [UInt8](repeating: 0, count: 256), original] {
        pair.clientRecords.output.append(bytes)
        pair.exchange()
      }
      #expect(pair.receivedByServer.isEmpty && isFailure(pair.serverEnd) && isFailure(pair.clientEnd), "byte \(index)")
    }
  }

  @Test("A record that is repeated, early, too short, too long or not encrypted ends the connection", arguments: version13 + version12, 0..<6)
  func wrongRecords(suite: String, number: Int) throws {
    let pair = try connect(suite)
    let records = (1...3).map { record([$0], pair) }
    let wrong = [records[0], records[2], [23, 3, 3, 0, 0], [23, 3, 3, 0x41, 1], [21, 3, 3, 0, 2, 1, 0], [20, 3, 3, 0, 1, 1]]
    pair.clientRecords.output.append(records[0] + wrong[number] + records[1])
    pair.exchange()
    #expect(pair.receivedByServer == [1] && isFailure(pair.serverEnd))
    #expect(![UInt8(1)].withUnsafeBytes { pair.server.send($0) })
  }

  @Test("A client changes its keys, and the server changes its own once for any number of requests", arguments: version13, [false, true])
  func newKeys(suite: String, isRequested: Bool) throws {
    let pair = try connect(suite)
    for number: UInt8 in 1...3 {
      SSL_key_update(pair.client.connection, isRequested ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED)
      send([number], from: pair.client)
    }
    pair.exchange()
    send([4], from: pair.server)
    let (data, update) = (23, 27)
    #expect(pair.serverRecords.output.count == data + (isRequested ? update : 0))
    pair.exchange()
    #expect(pair.receivedByServer == [1, 2, 3] && pair.receivedByClient == [4])
  }

  @Test("A client of TLS 1.2 cannot begin another handshake")
  func renegotiation() throws {
    let pair = try connect(version12[0])
    SSL_renegotiate(pair.client.connection)
    SSL_do_handshake(pair.client.connection)
    pair.exchange()
    #expect(isFailure(pair.serverEnd) && pair.clientEnd == .failed(TLSError("no renegotiation")))
  }

  @Test("A device that asks for small records gets them", arguments: [version13[0], version12[0]])
  func smallRecords(suite: String) throws {
    let pair = try connect(suite) { SSL_CTX_set_tlsext_max_fragment_length($0, UInt8(TLSEXT_max_fragment_length_512)) }
    send([UInt8](repeating: 9, count: 2000), from: pair.server)
    #expect((512..<550).contains(pair.serverRecords.output.withUnsafeBytes(RecordProtection.size)))
    pair.exchange()
    #expect(pair.receivedByClient.count == 2000)
  }
}
