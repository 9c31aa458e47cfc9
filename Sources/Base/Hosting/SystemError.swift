/// An error from a system call, an address or a host name.
public enum SystemError: Error, Hashable, CustomStringConvertible {
  /// A system call failed with this error number.
  case failed(call: String, code: Int32, reason: String)
  case addressInUse(String)
  case addressUnavailable(String)
  case permissionDenied(String)
  case unresolved(String, reason: String)

  public var description: String {
    switch self {
    case .failed(let call, _, let reason): "\(call): \(reason)"
    case .addressInUse(let address): "\(address) is already in use"
    case .addressUnavailable(let address): "\(address) is not an address of this machine"
    case .permissionDenied(let address):
      "no permission to listen on \(address); by default, ports below 1024 need root or CAP_NET_BIND_SERVICE"
    case .unresolved(let host, let reason): "cannot resolve '\(host)': \(reason)"
    }
  }
}
