import Glibc
import TestSupport
import Testing

@testable import Hosting
@testable import Linux

@Suite("System resources")
struct SystemResourcesTests {
  @Test(
    "CPU quotas are rounded up to whole processors",
    arguments: [
      ("150000 100000\n", 2), ("100000 100000", 1), ("5000 100000", 1), ("max 100000\n", nil), ("-1 100000", nil),
      ("", nil), ("100000", nil), ("400000 0", nil),
    ] as [(String, Int?)])
  func quotas(text: String, processors: Int?) {
    #expect(SystemResources.processors(ofQuota: text) == processors)
  }

  @Test("The control group of version 2 is found among those of version 1")
  func groups() {
    #expect(SystemResources.controlGroupPath(in: "3:cpu:/old\n0::/a/b\n") == "/a/b")
    #expect(SystemResources.controlGroupPath(in: "0::/\n") == "/")
    #expect(SystemResources.controlGroupPath(in: "3:cpu:/old\n") == nil)
    #expect(SystemResources.controlGroupPath(in: "4:memory:/old\n0::/a\n", controller: "memory") == "/old")
  }

  @Test("The memory of the machine is the first line of /proc/meminfo")
  func memory() throws {
    #expect(SystemResources.totalMemory(in: "MemTotal:       16384 kB\nMemFree: 1 kB\n") == 16 << 20)
    #expect(try #require(SystemResources.usableMemory()) > 64 << 20)
  }

  @Test("A container is charged for its sockets and the kernel's memory, but not for caches that it can drop")
  func container() {
    let second = "anon 1000\nfile 70000\nkernel_stack 1\npagetables 2\nsock 500\nshmem 40\nslab_unreclaimable 4\n"
    #expect(SystemResources.chargedBytes(in: second) == 1547)
    #expect(
      SystemResources.chargedBytes(in: "rss 9\nshmem 1\ntotal_cache 70000\ntotal_rss 1000\ntotal_shmem 40\n") == 1040)
  }

  @Test("There is at least one processor, and the descriptor limit is raised to the hard limit")
  func limits() throws {
    #expect(SystemResources.usableProcessors() >= 1)
    let raised = try SystemResources.raiseDescriptorLimit()
    var limit = rlimit()
    #expect(getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0)
    #expect(limit.rlim_cur == limit.rlim_max && raised == Int(clamping: limit.rlim_cur))
  }

  @Test(
    "The number of allocated bytes includes new allocations",
    .enabled(if: isStartedByTestsRun, "It must run apart from other tests. Run: Tests/run unit"))
  func allocatedInChildProcess() async {
    // In a process of its own, because the allocator also counts the memory of other tests.
    await #expect(processExitsWith: .success) {
      let before = SystemResources.allocatedBytes()
      let block = UnsafeMutableRawPointer.allocate(byteCount: 64 << 20, alignment: 16)
      defer { block.deallocate() }
      #expect(SystemResources.allocatedBytes() - before > 32 << 20)
    }
  }

  @Test("A blocked signal is read from SignalSource and does not end the process", .timeLimit(.minutes(1)))
  func signals() throws {
    // Runs on a separate thread, because signals are blocked per thread and this thread sends them to itself.
    let heard = Mailbox<Signal>(waking: CountingThread())
    let thread = try POSIXThread.start(named: "signals") {
      do {
        let source = try SignalSource.open()
        defer { source.close() }
        pthread_kill(pthread_self(), SIGHUP)
        pthread_kill(pthread_self(), SIGTERM)
        while let signal = source.next() { heard.post(signal) }
      } catch {
        Issue.record(error)
      }
    }
    thread.join()
    var signals: [Signal] = []
    _ = heard.receiveAll(into: &signals)
    #expect(Set(signals) == [.hangup, .terminate])
  }
}
