import Testing

@testable import Core

@Suite struct PagedTableTests {
  private func key(_ number: Int) -> Bytes { Bytes(String(repeating: "k", count: number % 7) + "\(number)") }

  private func address<Element>(_ array: [Element]) -> Int { array.withUnsafeBytes { Int(bitPattern: $0.baseAddress) } }

  @Test("While it grows and shrinks, a table has the rows and the order of a ByteKeyTable")
  func model() {
    var random = SeededGenerator(seed: 1)
    var table = PagedTable<Int>()
    var model = ByteKeyTable<Int>()
    for insertionPercent in [90, 2, 2, 60] {
      for step in 0..<6000 {
        key(random.below(3000)).withUnsafeBytes { key in
          if random.below(100) < insertionPercent {
            #expect(table.insert(key, default: step) == model.insert(key, default: step))
          } else {
            #expect(table.remove(key) == model.remove(key))
          }
        }
      }
      #expect(table.count == model.count)
      for index in 0..<model.count {
        #expect(table[at: index] == model[at: index] && model.withKey(at: index) { table.index(of: $0) } == index)
      }
    }
  }

  @Test("An insertion or a removal copies at most two pages and three buckets, and leaves a copy as it was")
  func copies() {
    var table = PagedTable<Int>()
    for step in 0..<8000 {
      let copy = table
      if step < 4000 {
        key(step).withUnsafeBytes { table.set($0, step) }
      } else {
        table.remove(at: step * 31 % table.count)
      }
      let pages = zip(copy.pages, table.pages).count { address($0.rows) != address($1.rows) }
      let buckets = zip(copy.lookup.buckets, table.lookup.buckets).count { address($0.slots) != address($1.slots) }
      #expect(pages <= 2 && buckets <= 3 && abs(copy.count - table.count) == 1)
      #expect(table.lookup.buckets.allSatisfy { $0.slots.count <= 1024 })
    }
    #expect(table.pages.isEmpty && table.lookup.buckets.count == 1)
  }

  @Test("A change of an array copies one page")
  func array() {
    var array = PagedArray<Int>()
    for number in 0..<1025 { array.append(number) }
    let copy = array
    #expect(array.removeUnordered(at: 3) == 3)
    #expect(array[3] == 1024 && array.count == 1024 && Array(copy) == Array(0..<1025))
    #expect(zip(copy.pages, array.pages).count { address($0) != address($1) } == 1)
  }
}
