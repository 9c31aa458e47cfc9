import Glibc
public import Hosting

extension SystemError {
  /// A system call has failed with this error number.
  public static func call(_ name: String, _ code: Int32) -> SystemError {
    .failed(call: name, code: code, reason: text(of: code))
  }

  /// The system's description of an error number.
  public static func text(of code: Int32) -> String { String(cString: strerror(code)) }
}
