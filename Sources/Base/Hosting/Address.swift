/// A host and port to listen on or to connect to.
public struct Address: Hashable, Sendable, CustomStringConvertible {
  /// A host name or IP address without brackets, or `*` for all addresses of this machine.
  public let host: String
  public let port: UInt16

  public init(host: String, port: UInt16) {
    self.host = host
    self.port = port
  }

  public var isWildcard: Bool { host == "*" }

  public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}
