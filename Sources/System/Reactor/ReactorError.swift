import Glibc

/// An error from a system call, an address or a host name.
public enum ReactorError: Error, Hashable, CustomStringConvertible {
  /// A system call failed with this error number.
  case call(String, Int32)
  case addressInUse(String)
  case addressUnavailable(String)
  case permissionDenied(String)
  case unresolved(String, reason: String)

  public var description: String {
    switch self {
    case .call(let name, let code): "\(name): \(ReactorError.text(of: code))"
    case .addressInUse(let address): "\(address) is already in use"
    case .addressUnavailable(let address): "\(address) is not an address of this machine"
    case .permissionDenied(let address): "no permission to listen on \(address); by default, ports below 1024 need root or CAP_NET_BIND_SERVICE"
    case .unresolved(let host, let reason): "cannot resolve '\(host)': \(reason)"
    }
  }

  /// The system's description of an error number.
  public static func text(of code: Int32) -> String {
    String(cString: strerror(code))
  }
}
