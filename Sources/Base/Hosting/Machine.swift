public import Core

/// The clocks, threads and addresses of the machine that a node runs on. Linux provides the real ones, and the
/// simulator its own.
public protocol Machine: AnyObject, Sendable {
  /// The time for measuring durations. It never goes back and is not affected by changes of the date.
  func monotonicTime() -> Instant
  /// The time of the system clock, which can be wrong and can jump. For the current time, use `wallTime` of an event
  /// loop.
  func systemTime() -> WallTime
  /// How long the machine has been suspended since it was started. Monotonic time does not include this.
  func suspendedTime() -> TimeSpan
  /// The CPU time of the calling thread, in user and kernel mode.
  func processorTime() -> TimeSpan
  /// An unpredictable random number.
  func randomNumber() -> UInt64
  /// The resident memory of the process, or 0 if it is unknown.
  func residentBytes() -> Int
  /// The memory use of the process's container, without the caches that the kernel can drop. Nil unless the container's
  /// limit is at most `limit`, because a larger container is shared with other programs.
  func containerBytes(ifLimitedTo limit: Int) -> Int?
  /// Returns freed memory to the kernel. This can take milliseconds.
  func releaseFreeMemory()
  /// How many files and sockets the process may have open.
  func descriptorLimit() -> Int
  /// How many files and sockets the process has open. Nil if the system cannot count them quickly.
  func openDescriptors() -> Int?

  /// Linux keeps only 15 bytes of the name.
  func makeThread(named name: String) -> any MachineThread
  func makePoller(named name: String) throws(SystemError) -> any Poller
  /// The threads and pollers that were started and have not ended.
  func runningThreads() -> [RunningThread]

  /// All IP addresses of the host, without duplicates. This can block for seconds, so never call it on an event loop.
  func resolve(_ address: Address) throws(SystemError) -> [SocketAddress]
  /// Listens on all IP addresses of `address`. Returns the listeners of each loop. `unsentBytes` limits what the kernel
  /// holds for one connection.
  func listen(on address: Address, loops: Int, unsentBytes: Int?) throws(SystemError) -> [[any Listener]]
  /// With `acceptsV4`, a socket on the unspecified IPv6 address also receives IPv4 datagrams.
  func bindDatagrams(to address: SocketAddress, acceptsV4: Bool) throws(SystemError) -> any DatagramSocket
}

extension Machine {
  public func randomBytes(_ count: Int) -> [UInt8] {
    (0..<count).map { _ in UInt8(truncatingIfNeeded: randomNumber()) }
  }
}

/// What a thread does after a step of its work.
public enum Sleep: Hashable, Sendable {
  case untilWoken
  /// With zero, the next step follows at once.
  case atMost(TimeSpan)
  case ended
}

/// A thread that works in steps and sleeps only between them. This lets the simulator run all threads of all nodes on a
/// single real thread.
public protocol MachineThread: AnyObject, Sendable {
  /// Calls `begin` on the new thread. Then calls the step function that `begin` returns, until that function returns
  /// `ended`.
  func start(_ begin: @escaping @Sendable () -> () -> Sleep) throws(SystemError)
  /// Ends the current sleep, or the next one. A step must expect to be called without new work.
  func wake()
  /// Waits until the last step has returned. Call it once.
  func join()
}

/// A running thread and its progress, for detecting threads that are stuck.
public struct RunningThread: Sendable {
  public let thread: any MachineThread
  public let name: String
  /// The number of steps that it has completed.
  public let steps: Int

  public init(_ thread: any MachineThread, name: String, steps: Int) {
    self.thread = thread
    self.name = name
    self.steps = steps
  }
}

/// A thread that also wakes up when one of its sockets is ready. Except for the functions of `MachineThread`, only its
/// own steps may use it.
public protocol Poller: MachineThread {
  /// The socket events that ended the last sleep.
  var events: UnsafeBufferPointer<PollEvent> { get }
  func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(SystemError)
  func unwatch(_ descriptor: FileDescriptor)
  /// Wakes the thread after `span`, replacing any earlier request. Unlike `Sleep`, the time is not rounded up to
  /// milliseconds.
  func wake(after span: TimeSpan)
}

/// An event that a `Poller` reports: which descriptor is ready, and for what.
public struct PollEvent {
  public let token: PollToken
  public let readiness: Readiness

  @inlinable public init(_ token: PollToken, _ readiness: Readiness) {
    self.token = token
    self.readiness = readiness
  }
}

/// The number of an open socket. Its owner must close it exactly once.
public struct FileDescriptor: Hashable, Sendable {
  public let rawValue: Int32
  @inlinable public init(_ rawValue: Int32) { self.rawValue = rawValue }
}

/// A listening TCP socket. There is one for each address and event loop.
public protocol Listener: AcceptSource, Sendable {
  /// If port 0 was requested, this contains the port that the system selected.
  var boundAddress: SocketAddress { get }
  func close()
}

/// A UDP socket that never blocks.
public protocol DatagramSocket: Sendable {
  var descriptor: FileDescriptor { get }
  /// Receives the next datagram. If it is longer than the buffer, the rest is discarded.
  func receive(into buffer: UnsafeMutableRawBufferPointer) -> DatagramResult
  /// Sends one datagram, completely or not at all. There is no confirmation that it arrives.
  func send(_ bytes: UnsafeRawPointer, count: Int, to address: SocketAddress) throws(SystemError)
  func close()
}

/// The result of one attempt to receive a datagram.
public enum DatagramResult: Hashable, Sendable {
  /// The size of the datagram and its sender. IPv4 senders are always reported as IPv4 addresses.
  case datagram(Int, from: SocketAddress)
  case wouldBlock
  case failed(SystemError)
}
