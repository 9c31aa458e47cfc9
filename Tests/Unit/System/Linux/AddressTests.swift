import Testing

@testable import Hosting
@testable import Linux

@Suite("Addresses")
struct AddressTests {
  private func resolve(_ host: String) throws -> [SocketAddress] { try Address(host: host, port: 80).resolve() }

  @Test("IP addresses resolve to themselves, and loopback is recognized")
  func resolution() throws {
    let v4 = try resolve("127.0.0.1")
    #expect(v4 == [.v4(127, 0, 0, 1, port: 80)] && v4[0].isLoopback && v4[0].description == "127.0.0.1:80")
    let v6 = try resolve("::1")
    #expect(v6 == [.v6(high: 0, low: 1, port: 80)] && v6[0].isLoopback && v6[0].description == "[::1]:80")
    let mapped = try resolve("::ffff:127.0.0.1")
    #expect(mapped[0].isLoopback)
    let outside = try resolve("192.0.2.1")
    #expect(!outside[0].isLoopback && !outside[0].isUnspecified)
    #expect(try resolve("*").allSatisfy { $0.isUnspecified && !$0.isLoopback })
    #expect(try resolve("localhost").allSatisfy(\.isLoopback))
    #expect(throws: SystemError.self) { try resolve("no-such-host.invalid") }
  }

  @Test(
    "Addresses are read and written as the system does",
    arguments: [
      "10.0.0.1", "::", "::1", "1::", "fd00::3", "1:0:0:2::3", "1::2:0:0:3:4", "1:2:3:4:5:6:0:8",
      "2001:db8:1:2:3:4:5:ffff",
    ])
  func text(host: String) throws {
    var address = try #require(SocketAddress(numericHost: host))
    address.port = 80
    #expect(try resolve(host) == [address])
    #expect(address.host == host)
  }

  @Test(
    "Other text is no address",
    arguments: [
      "", "1.2.3", "1.2.3.4.5", "1.2.3.256", "01.2.3.4", "+1.2.3.4", ":::", "1::2::3", ":1", "1:2:3:4:5:6:7",
      "1:2:3:4::5:6:7:8", "12345::", "1.2.3.4::", "a",
    ])
  func intextIfUTF8(host: String) { #expect(SocketAddress(numericHost: host) == nil) }
}
