internal import CLinux
internal import Core
internal import Glibc
internal import Hosting
internal import Synchronization

/// A thread without sockets, which sleeps on a futex.
final class FutexThread: MachineThread {
  private let name: String
  private let thread = Mutex<POSIXThread?>(nil)
  private nonisolated(unsafe) let bell = UnsafeMutablePointer<UInt32>.allocate(capacity: 1)

  init(named name: String) {
    self.name = name
    bell.initialize(to: 0)
  }

  deinit {
    // The stack of a thread that nobody has joined would stay allocated.
    thread.withLock { $0.take() }?.detach()
    bell.deallocate()
  }

  func start(_ begin: @escaping @Sendable () -> () -> Sleep) throws(SystemError) {
    let started = try POSIXThread.start(named: name) {
      let step = StepCounter.counting(begin(), of: self, named: self.name)
      while true {
        switch step() {
        case .untilWoken: self.sleep(nanoseconds: -1)
        case .atMost(let span): if span > .zero { self.sleep(nanoseconds: span.nanoseconds) }
        case .ended: return
        }
      }
    }
    thread.withLock { $0 = started }
  }

  private func sleep(nanoseconds: Int64) {
    let result = tidings_disk_bell_wait(bell, nanoseconds)
    precondition(result == 0 || result == -ETIMEDOUT, "the thread \(name) cannot sleep (error \(-result))")
  }

  func wake() {
    let result = tidings_disk_bell_ring(bell)
    precondition(result == 0, "cannot wake the thread \(name) (error \(-result))")
  }

  func join() { thread.withLock { $0.take() }?.join() }
}
