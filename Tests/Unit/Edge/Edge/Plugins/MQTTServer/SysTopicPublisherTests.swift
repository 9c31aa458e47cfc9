import Core
import Testing

@testable import Edge
@testable import MQTTServer

@Suite("Status topics, without an edge")
struct SysTopicPublisherTests {
  private func topics(_ values: String...) -> [SysTopic] {
    values.enumerated().map { SysTopic(name: Bytes("\($0)"), value: Bytes($1)) }
  }

  @Test("The node is asked for its status every ten seconds, and only while there are subscribers")
  func asking() {
    var publisher = SysTopicPublisher(at: .zero)
    var asked: [Int] = []
    for second in 0..<60 {
      let now = Instant.zero + .seconds(second)
      if second == 5 { publisher.add(SlotKey(index: 0, generation: 0)) }
      guard publisher.isDue(at: now) else { continue }
      asked.append(second)
      _ = publisher.update(topics("a"), at: now)
      publisher.finishRound(second < 20 ? publisher.subscribers : [], skipped: [])
    }
    #expect(asked == [5, 15, 25])
  }

  @Test("Only values that have changed are published again")
  func changes() {
    var publisher = SysTopicPublisher(at: .zero)
    _ = publisher.update(topics("a", "b"), at: .zero)
    let changed = publisher.update(topics("a", "c"), at: .zero)
    #expect(changed.map(\.value.text) == ["c"])
  }
}
