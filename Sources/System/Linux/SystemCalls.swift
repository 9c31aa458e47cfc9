import CLinux
internal import Core
import Glibc
internal import Hosting

/// All system calls of this module. Results are non-negative, or a negative error number. Only this type repeats calls
/// that were interrupted by a signal.
enum SystemCalls {
  @inline(__always)
  private static func retrying<Result: SignedInteger>(_ call: () -> Result) -> Result {
    while true {
      let result = call()
      if result != -Result(EINTR) { return result }
    }
  }

  /// Converts the result of a Glibc function that sets `errno`.
  @inline(__always)
  private static func errnoResult(_ result: Int32) -> Int32 { result < 0 ? -errno : result }

  private static func checked(_ name: String, _ call: () -> Int32) throws(SystemError) -> Int32 {
    let result = retrying(call)
    guard result >= 0 else { throw .call(name, -result) }
    return result
  }

  // MARK: Polling

  static var pollEdge: UInt32 { tidings_poll_edge }
  static let pollEvents = Int(TIDINGS_POLL_EVENTS)

  static func createPoller() throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("epoll_create1") { tidings_poll_create() })
  }

  static func poll(add descriptor: FileDescriptor, to poller: FileDescriptor, bits: UInt32, token: UInt64)
    throws(SystemError)
  {
    _ = try checked("epoll_ctl") { tidings_poll_add(poller.rawValue, descriptor.rawValue, bits, token) }
  }

  static func poll(remove descriptor: FileDescriptor, from poller: FileDescriptor) {
    _ = tidings_poll_remove(poller.rawValue, descriptor.rawValue)
  }

  /// Returns the number of events. If a signal interrupts the wait, it returns 0 and does not wait again, because the
  /// timeout may have passed.
  static func pollWait(
    _ poller: FileDescriptor, _ tokens: UnsafeMutablePointer<UInt64>, _ readiness: UnsafeMutablePointer<UInt32>,
    timeoutMilliseconds: Int32
  ) -> Int {
    let count = tidings_poll_wait(poller.rawValue, tokens, readiness, timeoutMilliseconds)
    if count == -EINTR { return 0 }
    precondition(count >= 0, "epoll_wait failed: \(SystemError.text(of: -count))")
    return Int(count)
  }

  // MARK: Waking a loop

  static func createWakeEvent() throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("eventfd") { tidings_event_create() })
  }

  /// The event is edge-triggered, so the counter need not be reset. It is cleared only if it is full.
  static func signalWakeEvent(_ bell: FileDescriptor) {
    while retrying({ tidings_event_signal(bell.rawValue) }) == -EAGAIN {
      _ = tidings_event_clear(bell.rawValue)
    }
  }

  static func createAlarm() throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("timerfd_create") { tidings_alarm_create() })
  }

  static func setAlarm(_ alarm: FileDescriptor, after span: TimeSpan) {
    let result = tidings_alarm_set(alarm.rawValue, max(1, span.nanoseconds))
    precondition(result == 0, "timerfd_settime failed: \(SystemError.text(of: -result))")
  }

  // MARK: Bytes

  static func receive(_ descriptor: FileDescriptor, _ bytes: UnsafeMutableRawPointer, _ count: Int) -> IOResult {
    precondition(count > 0, "receiving 0 bytes would look like the end of the stream")
    let result = retrying { tidings_receive(descriptor.rawValue, bytes, UInt(count)) }
    return result == 0 ? .closed : outcome(result)
  }

  static func send(_ descriptor: FileDescriptor, _ bytes: UnsafeRawPointer, _ count: Int) -> IOResult {
    outcome(retrying { tidings_send(descriptor.rawValue, bytes, UInt(count)) })
  }

  static func send(_ descriptor: FileDescriptor, _ parts: UnsafePointer<iovec>, _ count: Int) -> IOResult {
    outcome(retrying { tidings_send_parts(descriptor.rawValue, parts, Int32(count)) })
  }

  /// Receives one datagram. If it is longer than `count`, the rest is discarded.
  static func receive(
    _ descriptor: FileDescriptor, _ bytes: UnsafeMutableRawPointer, _ count: Int, from storage: inout sockaddr_storage
  ) -> IOResult {
    var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
    return outcome(
      retrying {
        withUnsafeMutableBytes(of: &storage) { form in
          tidings_receive_from(
            descriptor.rawValue, bytes, UInt(count), form.baseAddress?.assumingMemoryBound(to: sockaddr.self), &length)
        }
      })
  }

  static func send(_ descriptor: FileDescriptor, _ bytes: UnsafeRawPointer, _ count: Int, to address: SocketAddress)
    -> IOResult
  {
    outcome(
      retrying {
        address.withSockaddr { form, length in tidings_send_to(descriptor.rawValue, bytes, UInt(count), form, length) }
      })
  }

  private static func outcome(_ result: Int) -> IOResult {
    if result >= 0 { return .bytes(result) }
    let code = Int32(-result)
    switch code {
    case EAGAIN: return .wouldBlock
    case EPIPE, ECONNRESET: return .closed
    default: return .failed(code)
    }
  }

  static func finishSending(_ descriptor: FileDescriptor) {
    _ = shutdown(descriptor.rawValue, Int32(SHUT_WR))
  }

  static func unacknowledgedBytes(_ descriptor: FileDescriptor) -> Int {
    var count: Int32 = 0
    // A socket that is no longer connected has no such bytes.
    return ioctl(descriptor.rawValue, UInt(TIOCOUTQ), &count) == 0 ? Int(count) : 0
  }

  static func bufferedBytes(_ descriptor: FileDescriptor) -> Int {
    // SO_MEMINFO, and the indices SK_MEMINFO_RMEM_ALLOC and SK_MEMINFO_WMEM_QUEUED of <linux/sock_diag.h>.
    let (option, input, output) = (Int32(55), 0, 5)
    var values = SIMD8<UInt32>()
    var length = socklen_t(MemoryLayout.size(ofValue: values))
    // Sandboxes such as gVisor do not have the option.
    guard getsockopt(descriptor.rawValue, SOL_SOCKET, option, &values, &length) == 0 else {
      return unacknowledgedBytes(descriptor)
    }
    return Int(values[input]) + Int(values[output])
  }

  static func resetOnClose(_ descriptor: FileDescriptor) {
    var lingering = linger(l_onoff: 1, l_linger: 0)
    _ = setsockopt(descriptor.rawValue, SOL_SOCKET, SO_LINGER, &lingering, socklen_t(MemoryLayout<linger>.size))
  }

  /// Never repeated: Linux frees the descriptor even if the call reports an interruption.
  static func close(_ descriptor: FileDescriptor) {
    let result = Glibc.close(descriptor.rawValue)
    precondition(result == 0 || errno != EBADF, "closed a descriptor that was not open: \(descriptor.rawValue)")
  }

  /// Opens a descriptor that only reserves a number.
  static func openReserve() -> FileDescriptor? {
    let result = retrying { errnoResult(open("/dev/null", O_RDONLY | O_CLOEXEC)) }
    return result < 0 ? nil : FileDescriptor(result)
  }

  /// Reads a small file, such as one in `/proc`. Returns nil if it does not exist.
  static func text(ofFile path: String) -> String? {
    let descriptor = retrying { errnoResult(open(path, O_RDONLY | O_CLOEXEC)) }
    guard descriptor >= 0 else { return nil }
    defer { close(FileDescriptor(descriptor)) }
    let text = String(unsafeUninitializedCapacity: 4096) { bytes in
      max(0, retrying { Int(Glibc.read(descriptor, bytes.baseAddress, bytes.count)) })
    }
    return text
  }

  // MARK: Sockets

  static func createStreamSocket(_ family: Int32) throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("socket") { tidings_stream_socket(family) })
  }

  static func createDatagramSocket(_ family: Int32) throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("socket") { tidings_datagram_socket(family) })
  }

  static func setOption(
    _ descriptor: FileDescriptor, _ level: Int32, _ option: Int32, _ value: Int
  ) throws(SystemError) {
    var value = Int32(clamping: value)
    _ = try checked("setsockopt") {
      errnoResult(setsockopt(descriptor.rawValue, level, option, &value, socklen_t(MemoryLayout<Int32>.size)))
    }
  }

  static func option(_ descriptor: FileDescriptor, _ level: Int32, _ option: Int32) throws(SystemError) -> Int {
    var value: Int32 = 0
    var length = socklen_t(MemoryLayout<Int32>.size)
    _ = try checked("getsockopt") { errnoResult(getsockopt(descriptor.rawValue, level, option, &value, &length)) }
    return Int(value)
  }

  /// Returns 0 or an error number.
  static func bind(_ descriptor: FileDescriptor, to address: SocketAddress) -> Int32 {
    -address.withSockaddr { form, length in errnoResult(Glibc.bind(descriptor.rawValue, form, length)) }
  }

  static func listen(_ descriptor: FileDescriptor, backlog: Int32) -> Int32 {
    -errnoResult(Glibc.listen(descriptor.rawValue, backlog))
  }

  /// Returns 0, EINPROGRESS or another error number. An interrupted call continues in the background.
  static func connect(_ descriptor: FileDescriptor, to address: SocketAddress) -> Int32 {
    let failure = -address.withSockaddr { form, length in errnoResult(Glibc.connect(descriptor.rawValue, form, length))
    }
    return failure == EINTR ? EINPROGRESS : failure
  }

  static func localAddress(of descriptor: FileDescriptor) throws(SystemError) -> SocketAddress? {
    var storage = sockaddr_storage()
    var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
    _ = try checked("getsockname") {
      withUnsafeMutableBytes(of: &storage) { bytes in
        errnoResult(
          getsockname(descriptor.rawValue, bytes.baseAddress?.assumingMemoryBound(to: sockaddr.self), &length))
      }
    }
    return SocketAddress(storage)
  }

  /// Returns the descriptor of the connection, or a negative error number.
  static func accept(_ listener: FileDescriptor, peer storage: inout sockaddr_storage) -> Int32 {
    var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
    return retrying {
      withUnsafeMutableBytes(of: &storage) { bytes in
        tidings_accept(listener.rawValue, bytes.baseAddress?.assumingMemoryBound(to: sockaddr.self), &length)
      }
    }
  }

  // MARK: Clocks

  static func monotonicNanoseconds() -> Int64 {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
  }

  static func threadNanoseconds() -> Int64 {
    var time = timespec()
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
    return Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
  }

  static func suspendedNanoseconds() -> Int64 {
    var time = timespec()
    clock_gettime(CLOCK_BOOTTIME, &time)
    return max(0, Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec) - monotonicNanoseconds())
  }

  static func wallMilliseconds() -> Int64 {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000
  }

  // MARK: Signals

  static func block(_ signals: [Int32]) throws(SystemError) {
    _ = try checked("pthread_sigmask") { tidings_signals_block(signals, Int32(signals.count)) }
  }

  static func openSignals(_ signals: [Int32]) throws(SystemError) -> FileDescriptor {
    FileDescriptor(try checked("signalfd") { tidings_signals_open(signals, Int32(signals.count)) })
  }

  /// Returns the number of the next pending signal, or nil if there is none.
  static func nextSignal(_ descriptor: FileDescriptor) -> Int32? {
    let result = retrying { tidings_signals_next(descriptor.rawValue) }
    return result < 0 ? nil : result
  }

  static func ignoreBrokenPipe() { tidings_ignore_broken_pipe() }

  // MARK: The process

  static func allowedProcessors() -> Int { Int(tidings_allowed_processors()) }
  static func allocatedBytes() -> UInt64 { tidings_allocated_bytes() }
  static func residentBytes() -> UInt64 { tidings_resident_bytes() }
  static func releaseFreeMemory() { tidings_release_free_memory() }
  static func nameThread(_ name: String) { _ = tidings_name_thread(name) }

  static func descriptorLimit() -> Int {
    var limit = rlimit()
    return getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 ? Int(clamping: limit.rlim_cur) : .max
  }

  /// Listing this many descriptors takes about ten milliseconds.
  private static let mostListedDescriptors = 16_384

  /// Since Linux 6.2, the size of the directory is the number. Before, it must be listed.
  static func openDescriptors() -> Int? {
    let path = "/proc/self/fd"
    var status = stat()
    if stat(path, &status) == 0, status.st_size > 0 { return Int(status.st_size) }
    guard let directory = opendir(path) else { return errno == EMFILE ? descriptorLimit() : nil }
    defer { closedir(directory) }
    // The list includes `.`, `..` and its own descriptor.
    for listed in 0..<mostListedDescriptors where readdir(directory) == nil { return listed - 3 }
    return nil
  }

  /// Raises the soft limit to the hard limit. Returns the resulting limit.
  static func raiseDescriptorLimit() throws(SystemError) -> Int {
    var limit = rlimit()
    _ = try checked("getrlimit") { errnoResult(getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)) }
    if limit.rlim_cur < limit.rlim_max {
      limit.rlim_cur = limit.rlim_max
      _ = try checked("setrlimit") { errnoResult(setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)) }
    }
    return Int(clamping: limit.rlim_cur)
  }
}
