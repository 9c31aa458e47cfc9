import Hosting
import Testing

@Suite("Waiting for work")
struct WorkQueueTests {
  private let thread = CountingThread()

  @Test("Work wakes a thread only if it has found the queue empty, and only once")
  func wakesOnce() {
    let queue = WorkQueue<Int>(for: thread)
    var work: [Int] = []
    queue.add([1])
    #expect(queue.dequeueAll(into: &work) == .work && thread.takeWakeUps() == 0)
    #expect(queue.dequeueAll(into: &work) == .empty)
    queue.add([2])
    queue.add([3])
    #expect(thread.takeWakeUps() == 1)
    #expect(queue.dequeueAll(into: &work) == .work)
    #expect(work == [2, 3])
  }

  @Test("A thread that waits for more work is woken when all of it has arrived")
  func waitsForSize() {
    let queue = WorkQueue<Int>(for: thread)
    #expect(!queue.wait(forSize: 4, evenIfEmpty: false))
    queue.add([1], size: 1)
    #expect(queue.wait(forSize: 4, evenIfEmpty: false))
    queue.add([2], size: 2)
    #expect(thread.takeWakeUps() == 0)
    queue.add([3], size: 1)
    #expect(thread.takeWakeUps() == 1 && !queue.wait(forSize: 4, evenIfEmpty: true) && queue.recentWork == (4, 3))
  }

  @Test("A closed queue wakes its thread, hands over what it has, and takes nothing more")
  func closing() {
    let queue = WorkQueue<Int>(for: thread)
    var work: [Int] = []
    queue.add([1])
    queue.finish()
    #expect(thread.takeWakeUps() == 1 && !queue.add([2]) && !queue.wait(forSize: 9, evenIfEmpty: true))
    #expect(queue.dequeueAll(into: &work) == .work)
    #expect(work == [1])
    #expect(queue.dequeueAll(into: &work) == .closed)
  }
}
