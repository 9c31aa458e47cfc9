import Hosting
import Linux
import Testing

@testable import Configuration

@Suite("The address that a node advertises") struct AdvertisingTests {
  private let everywhere4 = SocketAddress.v4(0, 0, 0, 0, port: 7400)
  private let everywhere6 = SocketAddress.v6(high: 0, low: 0, port: 7400)

  @Test("A node that listens on all addresses advertises what its host name resolves to, with the bound port")
  func hostNameAddress() {
    #expect(LinuxMachine().reachableAddress(of: "172.18.0.3", like: everywhere4) == .v4(172, 18, 0, 3, port: 7400))
    #expect(LinuxMachine().reachableAddress(of: "172.18.0.3", like: everywhere6) == .v4(172, 18, 0, 3, port: 7400))
    #expect(LinuxMachine().reachableAddress(of: "fd00::3", like: everywhere6)?.description == "[fd00::3]:7400")
  }

  @Test(
    "Loopback, unspecified addresses and addresses that the socket does not accept are not advertised",
    arguments: ["localhost", "127.0.1.1", "::1", "0.0.0.0", "fd00::3"])
  func unusableAddresses(host: String) {
    #expect(LinuxMachine().reachableAddress(of: host, like: everywhere4) == nil)
  }
}
