package import Hosting

extension NodeConfiguration {
  /// An address on which the node would listen.
  private struct ListenAddress {
    let option: String
    let endpoint: Endpoint
    /// What the endpoint's host resolves to. Empty for an unknown name: binding the address reports that error.
    let addresses: [SocketAddress]
    var hintToTurnOff = ""

    /// IPv4 and IPv6 have separate ports: `[::]` means all IPv6 addresses, but no IPv4 address.
    func conflicts(with other: ListenAddress) -> Bool {
      guard endpoint.port == other.endpoint.port, endpoint.port != 0 else { return false }
      return addresses.contains { mine in
        other.addresses.contains { $0.family == mine.family && ($0 == mine || $0.isUnspecified || mine.isUnspecified) }
      }
    }
  }

  /// Addresses that the node would bind twice.
  package func addressConflicts(_ resolve: (Endpoint) -> [SocketAddress]) -> [UsageError] {
    var listeners: [ListenAddress] = []
    for address in clientAddresses {
      let listener = ListenAddress(
        option: address.flag, endpoint: address.endpoint, addresses: resolve(address.endpoint),
        hintToTurnOff: address.hintToTurnOff)
      if !address.isOptional || !listeners.contains(where: listener.conflicts) { listeners.append(listener) }
    }
    if isClustered {
      listeners.append(
        ListenAddress(option: "--cluster", endpoint: clusterEndpoint, addresses: resolve(clusterEndpoint)))
    }
    var found: [UsageError] = []
    for (index, listener) in listeners.enumerated() {
      guard let other = listeners[..<index].first(where: listener.conflicts) else { continue }
      let way = listener.endpoint == other.endpoint ? "are the same address" : "overlap"
      let off = listener.hintToTurnOff.isEmpty ? other.hintToTurnOff : listener.hintToTurnOff
      found.append(
        UsageError(
          "\(other.option) \(other.endpoint) and \(listener.option) \(listener.endpoint) \(way)",
          hint: "give \(listener.option) another port\(off)"))
    }
    return found
  }
}

extension Machine {
  /// None if the name is unknown.
  package func addresses(of endpoint: Endpoint) -> [SocketAddress] {
    do throws(SystemError) { return try resolve(endpoint.address) } catch { return [] }
  }

  /// The first address of a host name that other nodes can reach and that the bound socket accepts; nil if there is
  /// none.
  package func reachableAddress(of host: String, like bound: SocketAddress) -> SocketAddress? {
    addresses(of: Endpoint(host: host, port: bound.port)).first {
      !$0.isLoopback && !$0.isUnspecified && (bound.family == .v6 || $0.family == .v4)
    }
  }
}

extension Endpoint {
  package var address: Address { Address(host: host, port: port) }
}
