import Core
import ShardAPI
import Testing

@testable import Edge

@Suite struct OldPagesTests {
  @Test("A first page waits for no crowd, and a further one for one page of each account")
  func turns() {
    var pages = OldPages()
    let reply = ReadReply(shard: ShardID(0), ticket: .none, result: .failure(.overloaded))
    for number in 1...4 { pages.append((reply, number), for: AccountID(number == 4 ? 2 : 1), isFirst: false) }
    for number in 5...6 { pages.append((reply, number), for: AccountID(3), isFirst: true) }
    let order = (0..<7).map { _ in pages.popFirst()?.ownBytes }
    #expect(order == [5, 1, 6, 4, 2, 3, nil])
  }
}
