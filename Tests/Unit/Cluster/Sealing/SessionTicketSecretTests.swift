import Core
import Testing

@testable import Sealing

@Suite("Session ticket secrets")
struct SessionTicketSecretTests {
  private func name(_ secret: SessionTicketSecret, _ period: UInt64) -> [UInt8] {
    secret.key(forPeriod: period).name.bytes.withUnsafeBytes { [UInt8]($0) }
  }

  @Test("Nodes with the same cluster secret derive the same keys, and each period has others")
  func derivation() throws {
    let first = try ClusterSecret(parsing: [UInt8]("0123456789abcdef".utf8).span.bytes).sendingKey.sessionTickets
    let second = try ClusterSecret(parsing: [UInt8]("0123456789abcdef".utf8).span.bytes).sendingKey.sessionTickets
    let other = try ClusterSecret(parsing: [UInt8]("another secret 12345".utf8).span.bytes).sendingKey.sessionTickets
    #expect(name(first, 5) == name(second, 5))
    #expect(name(first, 5) != name(first, 6))
    #expect(name(first, 5) != name(other, 5))
    #expect(SessionTicketSecret.period(at: WallTime(milliseconds: 12 * 3_600_000 - 1)) == 0)
    #expect(SessionTicketSecret.period(at: WallTime(milliseconds: 12 * 3_600_000)) == 1)
  }
}
