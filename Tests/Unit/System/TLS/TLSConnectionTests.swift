import Core
import Sealing
import TestSupport
import Testing

@testable import TLS

/// A client and a server that exchange encrypted bytes in memory.
final class Pair {
  let client: TLSConnection
  let server: TLSConnection
  let clientRecords = TLSRecords()
  let serverRecords = TLSRecords()
  var receivedByClient: [UInt8] = []
  var receivedByServer: [UInt8] = []
  var clientEnd = TLSConnection.Input.open
  var serverEnd = TLSConnection.Input.open

  init(
    _ context: TLSServerContext, trusting authority: CertificateAuthority, connectingTo name: String = "localhost",
    with certificate: TLSCertificate? = nil, configure: (OpaquePointer) -> Void = { _ in }
  ) throws {
    server = TLSConnection(context, serverRecords)
    let clientContext = try TestClientContext(trusting: authority.certificateText, certificate: certificate)
    configure(clientContext.settings)
    client = TLSConnection(clientContext.makeConnection(to: name), context: clientContext, clientRecords)
    client.sendHello()
  }

  /// Passes on the bytes, in pieces of `size`, until neither side has more.
  func exchange(inPiecesOf size: Int = 1 << 20) {
    while !clientRecords.output.isEmpty || !serverRecords.output.isEmpty {
      let ends = (
        Pair.move(clientRecords, to: server, size, &receivedByServer),
        Pair.move(serverRecords, to: client, size, &receivedByClient)
      )
      if ends.0 != .open { serverEnd = ends.0 }
      if ends.1 != .open { clientEnd = ends.1 }
    }
  }

  static func move(
    _ records: TLSRecords, to connection: TLSConnection, _ size: Int, _ received: inout [UInt8]
  ) -> TLSConnection.Input {
    var bytes = records.output.withUnsafeBytes { [UInt8]($0) }[...]
    records.output.removeAll()
    var last = TLSConnection.Input.open
    while !bytes.isEmpty, last == .open {
      let piece = [UInt8](bytes.prefix(size))
      bytes = bytes.dropFirst(size)
      var plain = [UInt8](repeating: 0, count: piece.count + TLSConnection.maximumRecord)
      let (count, end) = plain.withUnsafeMutableBytes { target in
        piece.withUnsafeBytes { connection.receive($0, into: target) }
      }
      received += plain[..<count]
      last = end
    }
    return last
  }
}

@Suite("TLS connections")
struct TLSConnectionTests {
  private let authority = CertificateAuthority(name: "Test authority")
  private let tickets = SessionTicketSecret(random: [UInt8](repeating: 7, count: 32).span.bytes)

  private func certificate(for hosts: String...) throws -> TLSCertificate {
    let (chain, key) = try authority.issue(for: hosts)
    return try TLSCertificate(chain: chain, key: key)
  }

  private func context(_ certificates: TLSCertificate...) throws -> TLSServerContext {
    try TLSServerContext(certificates, applicationProtocols: ["http/1.1"], tickets: tickets)
  }

  @Test("Both sides receive what the other has sent, however the network divides it", arguments: [1, 7, 4096, 1 << 20])
  func roundTrip(size: Int) throws {
    let pair = try Pair(try context(try certificate(for: "localhost")), trusting: authority)
    pair.exchange(inPiecesOf: size)
    #expect(pair.client.isEstablished && pair.server.isEstablished)
    let question = [UInt8]("a question".utf8)
    let answer = (0..<100_000).map { UInt8(truncatingIfNeeded: $0 &* 31) }
    #expect(question.withUnsafeBytes { pair.client.send($0) })
    #expect(answer.withUnsafeBytes { pair.server.send($0) })
    pair.exchange(inPiecesOf: size)
    #expect(pair.receivedByServer == question)
    #expect(pair.receivedByClient == answer)
  }

  @Test("After `finish`, the other side learns that nothing more follows")
  func finish() throws {
    let pair = try Pair(try context(try certificate(for: "localhost")), trusting: authority)
    pair.exchange()
    pair.server.finish()
    pair.exchange()
    #expect(pair.clientEnd == .ended)
  }

  @Test("A client gets the certificate for the name that it asks for, or else the first one")
  func serverName() throws {
    let context = try context(
      try certificate(for: "a.example"), try certificate(for: "*.b.example"), try certificate(for: "127.0.0.1"))
    for (name, isAccepted) in [("a.example", true), ("x.b.example", true), ("c.example", false), ("127.0.0.1", false)] {
      let pair = try Pair(context, trusting: authority, connectingTo: name)
      pair.exchange()
      #expect(pair.client.isEstablished == isAccepted, "\(name)")
    }
  }

  @Test("A client refuses a certificate for another name, and one of an unknown authority, and says why")
  func refusals() throws {
    let context = try context(try certificate(for: "localhost"))
    let other = try Pair(context, trusting: authority, connectingTo: "other.example")
    other.exchange()
    #expect(other.clientEnd == .failed(TLSError("the server's certificate is not valid: hostname mismatch")))
    let stranger = try Pair(context, trusting: CertificateAuthority(name: "Another"))
    stranger.exchange()
    #expect(
      stranger.clientEnd
        == .failed(TLSError("the server's certificate is not valid: unable to get local issuer certificate")))
    #expect(!stranger.server.isEstablished)
  }

  @Test("A client identifies itself with a certificate of an authority that the server knows")
  func clientCertificate() throws {
    let node = try certificate(for: "localhost")
    let authorities = try ClientAuthorities(authority.certificateText)
    let context = try TLSServerContext(
      [node], applicationProtocols: ["http/1.1"], clientAuthorities: authorities, tickets: tickets)
    func connect(_ certificate: TLSCertificate?) throws -> Pair {
      let pair = try Pair(context, trusting: authority, with: certificate)
      pair.exchange()
      return pair
    }
    func issue(_ name: String, by issuer: CertificateAuthority) throws -> TLSCertificate {
      let (chain, key) = try issuer.issue(toClient: name)
      return try TLSCertificate(chain: chain, key: key)
    }
    let device = try issue("device-7", by: authority)
    let found = try #require(try connect(device).server.clientCertificate)
    #expect(found.name == "device-7")
    #expect(found.expiresAt == device.expiresAt)
    // A certificate is optional, but a wrong one is refused.
    let anonymous = try connect(nil)
    #expect(anonymous.server.isEstablished && anonymous.server.clientCertificate == nil)
    let stranger = try connect(try issue("device-7", by: CertificateAuthority(name: "Another")))
    #expect(
      stranger.serverEnd
        == .failed(TLSError("the client's certificate is not valid: unable to get local issuer certificate")))
    // The certificate of a node does not identify a client.
    #expect(
      try connect(node).serverEnd
        == .failed(TLSError("the client's certificate is not valid: unsuitable certificate purpose")))
  }

  @Test("Bytes of another protocol end the connection with an error, and the client gets an alert")
  func otherProtocol() throws {
    let records = TLSRecords()
    let server = TLSConnection(try context(try certificate(for: "localhost")), records)
    let request = [UInt8]("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8)
    var plain = [UInt8](repeating: 0, count: request.count + TLSConnection.maximumRecord)
    let (count, end) = plain.withUnsafeMutableBytes { target in
      request.withUnsafeBytes { server.receive($0, into: target) }
    }
    #expect(count == 0)
    #expect(end == .failed(TLSError("http request")))
    #expect(!server.isEstablished)
  }
}

@Suite("Certificates")
struct TLSCertificateTests {
  private let authority = CertificateAuthority(name: "Test authority")

  @Test("A certificate has the names that it was created for, and its times")
  func names() throws {
    let (chain, key) = try authority.issue(for: ["node.example", "10.0.0.5", "::1"])
    let certificate = try TLSCertificate(chain: chain, key: key)
    #expect(certificate.names == ["node.example", "10.0.0.5", "0:0:0:0:0:0:0:1"])
    let days = (certificate.expiresAt.milliseconds - certificate.validFrom.milliseconds) / 86_400_000
    #expect(days == Int64(CertificateAuthority.certificateLifetimeDays))
  }

  @Test("Files that cannot be used are refused with the reason")
  func invalidFiles() throws {
    let (chain, key) = try authority.issue(for: ["a"])
    let (_, otherKey) = try authority.issue(for: ["b"])
    func reason(_ chain: Bytes, _ key: Bytes) -> String {
      do throws(TLSError) {
        _ = try TLSCertificate(chain: chain, key: key)
        return "accepted"
      } catch { return error.description }
    }
    #expect(reason(chain, key) == "accepted")
    #expect(reason(chain, otherKey) == "the private key does not belong to the certificate")
    #expect(reason(Bytes(), key).hasPrefix("there is no certificate in the file"))
    #expect(reason(Bytes("text"), key).hasPrefix("there is no certificate in the file"))
    #expect(reason(chain, chain).hasPrefix("there is no usable private key in the file"))
    let damaged = chain.text.replacing("MII", with: "MIX")
    #expect(reason(Bytes(damaged), key).hasPrefix("certificate 1 in the file is damaged"))
    let encrypted =
      "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMIIBHTBXBgkqhkiG9w0BBQ0wSjApBgkqhkiG9w0BBQwwHAQI\n-----END ENCRYPTED PRIVATE KEY-----\n"
    #expect(reason(chain, Bytes(encrypted)).hasPrefix("there is no usable private key in the file"))
  }

  @Test("An authority that was stored signs further certificates")
  func storedAuthority() throws {
    let restored = try CertificateAuthority(certificate: authority.certificateText, key: authority.keyText)
    #expect(restored.certificateText == authority.certificateText)
    let (chain, key) = try restored.issue(for: ["a"])
    _ = try TLSCertificate(chain: chain, key: key)
    #expect(throws: TLSError("the certificate is not that of an authority")) {
      _ = try CertificateAuthority(certificate: chain, key: key)
    }
  }
}
