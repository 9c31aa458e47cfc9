/// Whether an address that a node listens on can be reached from other machines.
public enum ListenExposure: Hashable, Sendable {
  /// Only this machine can reach the address.
  case loopback
  /// Other machines may be able to reach the address.
  case network

  /// Classifies the value of a listen option: `host:port`, `[address]:port`, a host alone, or `unix:` and a path.
  ///
  /// A host name other than `localhost` counts as `.network`, because it can resolve to any address.
  public static func of(_ address: String) -> ListenExposure {
    if address.hasPrefix("unix:") { return .loopback }
    if LoopbackName.contains(address) { return .loopback }
    guard let hostAndPort = HostAndPort(address) else { return .network }
    return LoopbackName.contains(hostAndPort.host) ? .loopback : .network
  }
}
