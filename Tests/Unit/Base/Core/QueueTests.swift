import Core
import Testing

@Suite struct QueueTests {
  @Test(
    "A queue contains the same elements as an array after the same changes", arguments: 1...5 as ClosedRange<UInt64>)
  func model(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var queue = Queue<Int>()
    var array: [Int] = []
    for number in 0..<1000 {
      let index = random.below(max(1, array.count))
      // It grows and shrinks in turns.
      switch array.isEmpty ? 4 : random.below(number % 200 < 100 ? 9 : 5) {
      case 0: #expect(queue.removeFirst() == array.removeFirst())
      case 1: #expect(queue.removeLast() == array.removeLast())
      case 2: #expect(queue.remove(at: index) == array.remove(at: index))
      case 3:
        queue.keep { $0 % 50 != index }
        array.removeAll { $0 % 50 == index }
      case 4:
        queue.insert(number, at: index)
        array.insert(number, at: index)
      default:
        queue.append(number)
        array.append(number)
      }
      #expect((0..<queue.count).map { queue[$0] } == array)
    }
  }

  @Test("A priority queue returns its elements in ascending order", arguments: 1...5 as ClosedRange<UInt64>)
  func priority(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var queue = PriorityQueue<Int>()
    var sorted: [Int] = []
    for number in 0..<1000 {
      if sorted.isEmpty || random.below(4) < (number % 200 < 100 ? 3 : 1) {
        let element = random.below(100)
        queue.add(element)
        sorted = (sorted + [element]).sorted()
      } else {
        #expect(queue.removeFirst() == sorted.removeFirst())
      }
      #expect(queue.first == sorted.first && queue.count == sorted.count)
    }
  }
}
