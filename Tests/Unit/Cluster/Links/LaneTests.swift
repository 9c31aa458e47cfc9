import Core
import Links
import ShardAPI
import Testing
import Wire

@Suite("Lanes and their limits", .timeLimit(.minutes(1)))
struct LaneTests {
  private static func linked(_ settings: LinkSettings = LinkSettings()) throws -> (TestNode, TestNode, TestCluster) {
    let one = try TestNode(1, settings: settings)
    let two = try TestNode(2, settings: settings)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) && two.events.count == 1 })
    return (one, two, cluster)
  }

  @Test("An urgent message overtakes eight megabytes of queued bulk data")
  func overtaking() throws {
    let (one, two, cluster) = try Self.linked()
    for number in 1...8 { #expect(one.port.send(bulk(UInt64(number), bytes: 1 << 20), to: two.id)) }
    // The first turn fills the socket with bulk data. The urgent message is sent after that.
    two.isStopped = true
    _ = one.turn()
    #expect(one.port.status[0].queuedBytes > 2 << 20)
    #expect(one.port.send(urgent(100), to: two.id))
    #expect(one.port.send(live(101), to: two.id))
    two.isStopped = false
    #expect(cluster.turn { two.received.count == 10 })
    let order = two.received.compactMap(\.message.number)
    #expect(
      order.firstIndex(of: 100)! < order.firstIndex(of: 7)! && order.firstIndex(of: 101)! < order.firstIndex(of: 7)!,
      "\(order)")
    #expect(order.filter { $0 < 100 } == Array(1...8))
  }

  @Test("Bulk data is delivered even if the live lane is never empty")
  func notStarved() throws {
    let (one, two, cluster) = try Self.linked()
    #expect(one.port.send(bulk(1, bytes: 300_000), to: two.id))
    var sent: UInt64 = 1000
    // Adds as much as was sent, so that the live lane is always full.
    func refill() {
      while one.port.status[0].queuedBytes < 4 << 20 {
        sent += 1
        guard one.port.send(live(sent, results: 20_000), to: two.id) else { return }
      }
    }
    two.onMessage = { _, _ in refill() }
    refill()
    #expect(cluster.turn { two.received.contains { $0.message.number == 1 } })
    #expect(two.received.count > 3)
    two.onMessage = { _, _ in }
  }

  @Test("A full lane refuses messages, does not affect other lanes, and accepts messages again when it has space")
  func sendBound() throws {
    let (one, two, cluster) = try Self.linked()
    two.isStopped = true
    var taken = 0
    while one.port.send(bulk(UInt64(taken), bytes: 1 << 20), to: two.id) {
      taken += 1
      try #require(taken < 100)
    }
    #expect(taken == 16)
    #expect(one.port.counters.overflows == 1)
    #expect(one.port.send(live(500), to: two.id) && one.port.send(urgent(501), to: two.id))
    two.isStopped = false
    #expect(cluster.turn { two.received.count == taken + 2 })
    #expect(one.port.send(bulk(0), to: two.id))
    #expect(one.isLinked(to: two))
  }

  @Test("A node that does not read its answers is disconnected at the limit, and can reconnect")
  func answerBound() throws {
    var settings = LinkSettings()
    settings.liveBytes = 1 << 20
    settings.silenceLimit = .seconds(3600)
    let (one, two, cluster) = try Self.linked(settings)
    #expect(one.port.send(urgent(1), to: two.id))
    #expect(cluster.turn { two.received.count == 1 })
    let connection = two.received[0].peer.connection
    one.isStopped = true
    var answered = 0
    while two.port.answer(live(UInt64(answered), results: 10_000), on: connection) {
      answered += 1
      cluster.turn(for: .milliseconds(5))
      try #require(answered < 200)
    }
    #expect(two.issue(.tooSlow)?.node == one.id && two.port.counters.tooSlow == 1)
    #expect(two.events.last == .unlinked(one.id, dialled: false))
    #expect(!two.port.answer(live(1), on: connection))
    one.isStopped = false
    #expect(cluster.turn { two.events.last == .linked(one.id, dialled: false) })
    #expect(
      one.received.count < answered && one.received.map(\.message.number) == (0..<UInt64(one.received.count)).map { $0 }
    )
  }

  @Test("Links share one budget for pushes, which refuses the longest queue first and closes no link")
  func sharedBudget() throws {
    var settings = LinkSettings()
    settings.budgetBytes = 200_000
    settings.liveBytes = 100_000
    settings.reservedBytes = 1000
    let (broker, one, two) = (try TestNode(1, settings: settings), try TestNode(2), try TestNode(3))
    let cluster = TestCluster(broker, one, two)
    for edge in [one, two] {
      edge.connect(to: broker)
      #expect(cluster.turn { edge.isLinked(to: broker) })
      #expect(edge.port.send(urgent(1), to: broker.id))
    }
    #expect(cluster.turn { broker.received.count == 2 })
    let links = broker.received.map(\.peer.connection)
    // A push has 10 kB. The second round shows that what was sent returns to the budget.
    for round in 1...2 {
      let taken = links.map { link in (0..<30).count { _ in broker.port.push(live(1, results: 400), on: link) } }
      #expect(taken == [10, 5])
      #expect(broker.port.answer(live(2), on: links[0]), "other answers have room behind a full lane")
      #expect(cluster.turn { one.received.count + two.received.count == 16 * round })
    }
    #expect(broker.hasReported(.behind) && broker.port.counters.unlinked == 0)
  }

  @Test("Settings that find no room end the link, so that no entry of their level arrives without them")
  func settingsWithoutRoom() throws {
    var settings = LinkSettings()
    settings.urgentBytes = 4000
    let (one, two, cluster) = try Self.linked(settings)
    let connection = try #require(one.port.link(to: two.id))
    for _ in 0..<settings.urgentBytes { _ = one.port.send(urgent(1), to: two.id) }
    #expect(!one.port.answer(.settings(ClusterSettings()), on: connection))
    #expect(!one.port.send(live(2), to: two.id))
    #expect(cluster.turn { one.isLinked(to: two) })
  }

  @Test("When the bulk lane is full, pages become refusals, and other answers pass until a reserve is used up")
  func pageBound() throws {
    var settings = LinkSettings()
    settings.bulkBytes = 1000
    settings.pageBytes = 1000
    settings.frameLimit = 4000
    let (one, two, cluster) = try Self.linked(settings)
    #expect(one.port.send(urgent(1), to: two.id))
    #expect(cluster.turn { two.received.count == 1 })
    let connection = two.received[0].peer.connection
    let page = ReadReply(
      shard: ShardID(0), ticket: Ticket(2), result: .success(ReadReply.Page(pieces: [], upTo: .zero, committed: .zero)))
    for message in [bulk(1, bytes: 3500), .reply(edge: EdgeLoopID(0), .read(page)), bulk(3)] {
      #expect(two.port.answer(message, on: connection))
    }
    #expect(cluster.turn { one.received.count == 3 })
    let isRefusal = one.received.map {
      if case .reply(_, .read(let reply)) = $0.message, case .failure(.tooManyReads) = reply.result {
        true
      } else {
        false
      }
    }
    #expect(isRefusal == [false, true, false] && two.port.counters.tooSlow == 0)
    #expect((0..<3).map { two.port.answer(bulk($0, bytes: 3500), on: connection) } == [true, true, false])
    #expect(two.port.counters.tooSlow == 1)
  }

  @Test("A message that exceeds the sender's limit is reported and not sent, and the link stays open")
  func tooLong() throws {
    var settings = LinkSettings()
    settings.frameLimit = 1000
    let (one, two, cluster) = try Self.linked(settings)
    #expect(!one.port.send(bulk(1, bytes: 2000), to: two.id))
    #expect(one.hasReported(.messageTooLong))
    #expect(one.port.send(bulk(2, bytes: 900), to: two.id))
    #expect(cluster.turn { two.received.count == 1 })
  }

  @Test("A message that exceeds the receiver's limit ends the link with a reason")
  func tooLongForOther() throws {
    var settings = LinkSettings()
    settings.frameLimit = 1000
    let one = try TestNode(1)
    let two = try TestNode(2, settings: settings)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    #expect(one.port.send(bulk(1, bytes: 2000), to: two.id))
    #expect(cluster.turn { one.hasReported(.disconnectedByPeer(.unreadable)) })
    #expect(two.hasReported(.disconnectedByThisNode(.unreadable)) && two.received.isEmpty && !one.isLinked(to: two))
    #expect(two.port.counters.wire[.unreadable] == 1 && one.port.counters.wireFromPeers[.unreadable] == 1)
  }
}
