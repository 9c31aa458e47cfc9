import Core
import Testing

@testable import Disks

@Suite("Waiting for more work")
struct WorkQueueTests {
  @Test("The wait ends when the expected work has arrived, or when the queue is closed", arguments: [false, true])
  func waiting(closes: Bool) {
    let queue = WorkQueue<Int>()
    let producer = DiskThread.start("producer") {
      for number in 0..<1000 { queue.add([number], size: 2) }
      if closes { queue.finish() }
    }
    let waited = ContinuousClock().measure { queue.wait(forSize: closes ? .max : 2000, atMost: .seconds(120)) }
    var work: [Int] = []
    #expect(queue.dequeueAll(into: &work) == .work)
    #expect(work == Array(0..<1000) && queue.recentWork == (2000, 1000) && waited < .seconds(120))
    producer.join()
  }

  @Test("Waiting for work leaves it in the queue, also after the queue is closed")
  func waitingWithoutRemoving() {
    let queue = WorkQueue<Int>()
    #expect(queue.waitForWork(timeout: .milliseconds(1)) == .timeout)
    queue.add([1])
    queue.finish()
    #expect(queue.waitForWork(timeout: nil) == .work)
    var work: [Int] = []
    #expect(queue.dequeueAll(into: &work) == .work && work == [1])
    #expect(queue.waitForWork(timeout: nil) == .closed)
  }

  @Test("Less work than expected is done after the timeout")
  func timeout() {
    let queue = WorkQueue<Int>()
    queue.add([1], size: 1)
    queue.wait(forSize: 2, atMost: .milliseconds(1))
    var work: [Int] = []
    #expect(queue.dequeueAll(into: &work) == .work)
    #expect(work == [1])
  }
}
