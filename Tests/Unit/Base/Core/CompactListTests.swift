import Core
import Testing

@Suite("CompactList")
struct CompactListTests {
  @Test(
    "Random changes have the same result as on an array, and leave copies unchanged", arguments: [1, 2] as [UInt64])
  func againstModel(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var list = CompactList<Int>()
    var model = [Int]()
    for step in 0..<1000 {
      let before = (list: list, model: model)
      let index = random.below(model.count + 1)
      if index == model.count {
        list.append(step)
        model.append(step)
      } else if random.below(2) == 0 {
        list[index] = step
        model[index] = step
      } else {
        #expect(list.remove(at: index) == model.remove(at: index))
      }
      #expect(Array(list) == model && list.withElements { Array($0) } == model)
      #expect(Array(before.list) == before.model)
    }
  }
}
