internal import CLinux
import Glibc
public import Hosting

/// A POSIX thread that runs one closure. Signals for the process do not interrupt it.
public struct POSIXThread: Sendable {
  private let handle: pthread_t

  public static func start(named name: String, _ body: @escaping @Sendable () -> Void) throws(SystemError)
    -> POSIXThread
  {
    let start = Unmanaged.passRetained(Start(name: name, body: body))
    var handle = pthread_t()
    let failure = pthread_create(
      &handle, nil,
      { argument in
        tidings_crash_run_thread({ Unmanaged<Start>.fromOpaque($0!).takeRetainedValue().run() }, argument)
        return nil
      }, start.toOpaque())
    guard failure == 0 else {
      start.release()
      throw .call("pthread_create", failure)
    }
    return POSIXThread(handle: handle)
  }

  /// Waits until the closure has returned. Call it once per thread.
  public func join() {
    let failure = pthread_join(handle, nil)
    precondition(failure == 0, "pthread_join failed: \(SystemError.text(of: failure))")
  }

  /// Lets the system release the thread when it ends. Call it instead of `join`.
  public func detach() {
    let failure = pthread_detach(handle)
    precondition(failure == 0, "pthread_detach failed: \(SystemError.text(of: failure))")
  }

  private final class Start: Sendable {
    let name: String
    let body: @Sendable () -> Void

    init(name: String, body: @escaping @Sendable () -> Void) {
      self.name = name
      self.body = body
    }

    func run() {
      SystemCalls.nameThread(name)
      SignalSource.blockInThisThread()
      body()
    }
  }
}
