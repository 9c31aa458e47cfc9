import Core
import Testing

@testable import Edge

@Suite("ShortList")
struct ShortListTests {
  @Test("Random changes have the same result as on an array", arguments: [1, 2] as [UInt64])
  func againstModel(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var (list, model) = (ShortList<Int>(), [Int]())
    for step in 0..<2000 {
      let index = random.below(model.count + 1)
      switch random.below(10) {
      case 0:
        list.removeAll()
        model.removeAll()
      case 1, 2:
        list.removeFirst(index)
        model.removeFirst(index)
      case 3 where index < model.count:
        list[index] |= 1
        model[index] |= 1
      default:
        list.append(2 * step)
        model.append(2 * step)
      }
      #expect(Array(list) == model)
      let bound = 2 * (step - random.below(8))
      #expect(list.lowerBound { $0 < bound } == model.count { $0 < bound })
    }
  }
}
