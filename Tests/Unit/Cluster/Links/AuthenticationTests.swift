import Core
import Links
import TLS
import Testing

@Suite("How nodes authenticate each other", .timeLimit(.minutes(1)))
struct AuthenticationTests {
  private let authority = CertificateAuthority(name: "The cluster")
  private let stranger = CertificateAuthority(name: "Another")

  private func context(_ issued: (certificate: Bytes, key: Bytes)) throws -> TLSLinkContext {
    try TLSLinkContext(
      TLSCertificate(chain: issued.certificate, key: issued.key),
      authorities: ClientAuthorities(authority.certificateText))
  }

  private func member() throws -> TLSLinkContext { try context(authority.issue(for: ["any.example"])) }

  /// Checks that both nodes report a refusal with these words, and that neither has learned anything about the other.
  private func expectRefusal(_ from: TestNode, _ fromWords: String, _ to: TestNode, _ toWords: String) throws {
    let cluster = TestCluster(from, to)
    from.connect(to: to)
    try #require(
      cluster.turn { from.hasReported(.handshakeFailed) && to.hasReported(.handshakeFailed) },
      "\(from.issues) \(to.issues)")
    #expect(from.issues.map { $0.text.contains(fromWords) } == [true], "\(from.issues)")
    #expect(to.issues.map { $0.text.contains(toWords) } == [true], "\(to.issues)")
    #expect(
      cluster.turn(until: { from.port.connectionCount + to.port.connectionCount == 0 }, within: .milliseconds(100)))
    #expect(from.port.counters.bytesReceived == 0 && to.port.counters.bytesReceived == 0)
  }

  @Test("Nodes link in both directions at every step of a change of the secret", arguments: 0..<3)
  func rotation(step: Int) throws {
    let files = [clusterSecret, "\(clusterSecret)\n\(otherSecret)", "\(otherSecret)\n\(clusterSecret)", otherSecret]
    let one = try TestNode(1, secret: files[step])
    let two = try TestNode(2, secret: files[step + 1])
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    two.connect(to: one)
    #expect(cluster.turn { one.isLinked(to: two) && two.isLinked(to: one) })
    #expect(one.issues.isEmpty && two.issues.isEmpty)
  }

  @Test("If a step was skipped, both nodes name the missing key")
  func missingKey() throws {
    let words = ", which the other node does not have"
    try expectRefusal(TestNode(1, secret: "\(otherSecret)\n\(clusterSecret)"), words, TestNode(2), words)
  }

  @Test("Nodes with certificates of the cluster's authority link, whatever their names are")
  func certificates() throws {
    let one = try TestNode(1, certificates: member())
    let two = try TestNode(2, certificates: member())
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) }, "\(one.issues) \(two.issues)")
  }

  @Test("A certificate of another authority, or of a client, is refused on both sides", arguments: [false, true])
  func wrongCertificate(isClient: Bool) throws {
    let wrong = try context(isClient ? authority.issue(toClient: "device") : stranger.issue(for: ["any.example"]))
    let reason = isClient ? "certificate purpose" : "unable to get local issuer"
    let refused = "does not accept this node's certificate"
    try expectRefusal(TestNode(1, certificates: wrong), refused, TestNode(2, certificates: member()), reason)
    try expectRefusal(TestNode(1, certificates: member()), reason, TestNode(2, certificates: wrong), refused)
  }

  @Test("The secret does not replace a certificate, and a certificate does not replace the secret")
  func mixed() throws {
    let words = "--cluster-certificate to all nodes or to none"
    try expectRefusal(TestNode(1), words, TestNode(2, certificates: member()), words)
    try expectRefusal(TestNode(1, certificates: member()), words, TestNode(2), words)
  }
}
