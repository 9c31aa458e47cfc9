public import Core
public import Hosting

/// The real clocks, threads and sockets.
public final class LinuxMachine: Machine {
  private let container = SystemResources.memoryGroup()

  public init() {}

  public func monotonicTime() -> Instant { SystemClock.monotonic() }
  public func systemTime() -> WallTime { SystemClock.wall() }
  public func suspendedTime() -> TimeSpan { SystemClock.suspended() }
  public func processorTime() -> TimeSpan { TimeSpan(nanoseconds: SystemCalls.threadNanoseconds()) }
  public func residentBytes() -> Int { Int(clamping: SystemCalls.residentBytes()) }
  public func containerBytes(ifLimitedTo limit: Int) -> Int? {
    guard let container, container.limit <= limit else { return nil }
    return SystemCalls.text(ofFile: container.folder + "/memory.stat").map(SystemResources.chargedBytes(in:))
  }
  public func releaseFreeMemory() { SystemCalls.releaseFreeMemory() }
  public func descriptorLimit() -> Int { SystemCalls.descriptorLimit() }
  public func openDescriptors() -> Int? { SystemCalls.openDescriptors() }

  public func randomNumber() -> UInt64 {
    var generator = SystemRandomNumberGenerator()
    return generator.next()
  }

  public func makeThread(named name: String) -> any MachineThread { FutexThread(named: name) }
  public func makePoller(named name: String) throws(SystemError) -> any Poller { try EPoller.make(named: name) }
  public func runningThreads() -> [RunningThread] { StepCounter.runningThreads }
  public func resolve(_ address: Address) throws(SystemError) -> [SocketAddress] { try address.resolve() }

  public func listen(on address: Address, loops: Int, unsentBytes: Int?) throws(SystemError) -> [[any Listener]] {
    var options = SocketOptions()
    options.unsentLowWater = unsentBytes
    return try TCPListener.listen(address, loops: loops, options: options)
  }

  public func bindDatagrams(to address: SocketAddress, acceptsV4: Bool) throws(SystemError) -> any DatagramSocket {
    try UDPSocket.bind(address, acceptsV4: acceptsV4)
  }
}
