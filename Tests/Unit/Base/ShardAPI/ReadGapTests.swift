import Core
import ShardAPI
import Testing

@Suite struct ReadGapTests {
  @Test("A gap names its filters, or all if they would not fit into a frame", arguments: [16, 17, 1024, 1025])
  func filters(count: Int) throws {
    let filters = Array(repeating: try Filter(String(repeating: "x", count: 508)), count: count)
    let gap = ReadGap(reason: .expired, from: .zero, to: .zero, filters: filters)
    #expect(try ReadGap(decoding: gap.encoded()).lostFilters == (count > 1024 ? nil : filters))
  }
}
