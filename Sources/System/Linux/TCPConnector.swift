import Glibc
public import Hosting

/// Opens TCP connections without blocking.
public enum TCPConnector {
  public enum Outcome: Hashable, Sendable {
    /// The connection is in progress. When the descriptor becomes writable, call `connectionError(of:)` for the result.
    case pending(FileDescriptor)
    case connected(FileDescriptor)
    case failed(SystemError)
  }

  /// Starts to connect.
  public static func connect(to address: SocketAddress, options: SocketOptions = SocketOptions()) -> Outcome {
    var socket: FileDescriptor?
    do throws(SystemError) {
      let opened = try SystemCalls.createStreamSocket(address.familyNumber)
      socket = opened
      try options.apply(to: opened)
      switch SystemCalls.connect(opened, to: address) {
      case 0: return .connected(opened)
      case EINPROGRESS: return .pending(opened)
      case let failure: throw .call("connect \(address)", failure)
      }
    } catch {
      socket?.close()
      return .failed(error)
    }
  }

  /// Returns the error of a pending connection, or nil if it is established.
  public static func connectionError(of descriptor: FileDescriptor) -> SystemError? {
    do throws(SystemError) {
      let code = try SystemCalls.option(descriptor, SOL_SOCKET, SO_ERROR)
      return code == 0 ? nil : .call("connect", Int32(clamping: code))
    } catch {
      return error
    }
  }
}
