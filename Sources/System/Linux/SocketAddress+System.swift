import Glibc
internal import Hosting

/// The conversion to and from `sockaddr`.
extension SocketAddress {
  static func number(of family: Family) -> Int32 { family == .v4 ? AF_INET : AF_INET6 }
  var familyNumber: Int32 { SocketAddress.number(of: family) }

  init?(_ storage: sockaddr_storage) {
    let known: SocketAddress? = withUnsafeBytes(of: storage) { bytes in
      switch Int32(storage.ss_family) {
      case AF_INET:
        let form = bytes.loadUnaligned(as: sockaddr_in.self)
        return SocketAddress(
          family: .v4, high: UInt64(UInt32(bigEndian: form.sin_addr.s_addr)) << 32, low: 0, scope: 0,
          port: UInt16(bigEndian: form.sin_port))
      case AF_INET6:
        let form = bytes.loadUnaligned(as: sockaddr_in6.self)
        return withUnsafeBytes(of: form.sin6_addr) { address in
          SocketAddress(
            family: .v6, high: UInt64(bigEndian: address.loadUnaligned(as: UInt64.self)),
            low: UInt64(bigEndian: address.loadUnaligned(fromByteOffset: 8, as: UInt64.self)),
            scope: form.sin6_scope_id, port: UInt16(bigEndian: form.sin6_port))
        }
      default: return nil
      }
    }
    guard let known else { return nil }
    self = known
  }

  func withSockaddr<Result>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> Result) -> Result {
    switch family {
    case .v4:
      var form = sockaddr_in()
      form.sin_family = sa_family_t(AF_INET)
      form.sin_port = port.bigEndian
      form.sin_addr.s_addr = UInt32(high >> 32).bigEndian
      return SocketAddress.withSockaddrPointer(&form, body)
    case .v6:
      var form = sockaddr_in6()
      form.sin6_family = sa_family_t(AF_INET6)
      form.sin6_port = port.bigEndian
      form.sin6_scope_id = scope
      withUnsafeMutableBytes(of: &form.sin6_addr) { address in
        address.storeBytes(of: high.bigEndian, as: UInt64.self)
        address.storeBytes(of: low.bigEndian, toByteOffset: 8, as: UInt64.self)
      }
      return SocketAddress.withSockaddrPointer(&form, body)
    }
  }

  private static func withSockaddrPointer<Form, Result>(
    _ form: inout Form, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Result
  ) -> Result {
    withUnsafeBytes(of: &form) { bytes in
      guard let start = bytes.baseAddress else { preconditionFailure("a sockaddr is never empty") }
      return body(start.assumingMemoryBound(to: sockaddr.self), socklen_t(bytes.count))
    }
  }
}
