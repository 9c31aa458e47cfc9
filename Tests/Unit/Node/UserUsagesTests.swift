import Access
import Core
import Testing

@testable import Node

@Suite("What users do on all event loops of a node")
struct UserUsagesTests {
  @Test("A user is counted once while anybody uses its numbers, and forgotten later")
  func forgetting() {
    let usages = UserUsages()
    let start = Instant(nanoseconds: 1_000_000_000_000)
    var ann: (any SharedUserUsage)? = usages.usage(of: "ann", at: start)
    let connections = ann?.update { usage in (0..<2).map { _ in usage.connect(atMost: 1) } }
    #expect(connections == [true, false])
    for number in 0..<5000 { _ = usages.usage(of: "user \(number)", at: start) }
    #expect(usages.usage(of: "ann", at: start) === ann)
    ann?.update { $0.disconnect() }
    weak let forgotten = ann
    ann = nil
    for number in 5000..<20_000 { _ = usages.usage(of: "user \(number)", at: start) }
    #expect(forgotten == nil)
  }
}
