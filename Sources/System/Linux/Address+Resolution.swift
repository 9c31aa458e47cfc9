import CLinux
import Glibc
public import Hosting

extension Address {
  /// Resolves the host to all of its IP addresses, in the order of the system's resolver, without duplicates.
  ///
  /// This can block for seconds. Call it at startup or on threads that may block, but never on an event loop. `*`
  /// returns the unspecified IPv6 address, which includes IPv4, followed by the unspecified IPv4 address for systems
  /// without IPv6.
  public func resolve() throws(SystemError) -> [SocketAddress] {
    if isWildcard {
      return [.v6(high: 0, low: 0, port: port), .v4(0, 0, 0, 0, port: port)]
    }
    var hints = addrinfo()
    hints.ai_family = AF_UNSPEC
    hints.ai_socktype = tidings_stream_type
    hints.ai_flags = AI_NUMERICSERV
    var results: UnsafeMutablePointer<addrinfo>?
    let failure = getaddrinfo(host, String(port), &hints, &results)
    guard failure == 0 else {
      let reason = failure == EAI_SYSTEM ? SystemError.text(of: errno) : String(cString: gai_strerror(failure))
      throw .unresolved(host, reason: reason)
    }
    defer { freeaddrinfo(results) }
    var found: [SocketAddress] = []
    var result = results
    while let current = result?.pointee {
      if let form = current.ai_addr {
        var storage = sockaddr_storage()
        let length = min(Int(current.ai_addrlen), MemoryLayout<sockaddr_storage>.size)
        withUnsafeMutableBytes(of: &storage) { bytes in
          bytes.copyMemory(from: UnsafeRawBufferPointer(start: form, count: length))
        }
        if let address = SocketAddress(storage), !found.contains(address) { found.append(address) }
      }
      result = current.ai_next
    }
    guard !found.isEmpty else { throw .unresolved(host, reason: "the name has no IP address") }
    return found
  }
}
