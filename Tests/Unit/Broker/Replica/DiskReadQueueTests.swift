import Core
import FeatureKit
import ShardAPI
import Testing

@testable import Replica

@Suite struct DiskReadQueueTests {
  @Test(
    "However many reads an account has, any other read waits for few of them",
    arguments: [DiskReadPriority.catchingUp(AccountID(1)), .interactive(AccountID(1))],
    [DiskReadPriority.catchingUp(AccountID(2)), .interactive(AccountID(2)), .replica])
  func fair(crowd: DiskReadPriority, other: DiskReadPriority) {
    var schedule = DiskReadQueue<String>()
    for _ in 0..<1000 { schedule.add("crowd", for: crowd, at: .zero) }
    schedule.add("other", for: other, at: .zero)
    let first = (0..<3).map { _ in schedule.next(at: .zero)?.job }
    #expect(first.contains("other"))
  }

  @Test("A history goes before a crowd of accounts that catch up")
  func interactive() {
    var schedule = DiskReadQueue<String>()
    for account in 1...1000 as ClosedRange<UInt32> {
      schedule.add("crowd", for: .catchingUp(AccountID(account)), at: .zero)
    }
    for _ in 0..<50 {
      schedule.add("history", for: .interactive(AccountID(5000)), at: .zero)
      let next = (0..<2).map { _ in schedule.next(at: .zero)?.job }
      #expect(next.contains("history"))
    }
  }

  @Test("Reads whose edges have given up are not awaited, but those of a replica always are")
  func late() {
    var schedule = DiskReadQueue<DiskReadPriority>()
    for purpose in [DiskReadPriority.replica, .interactive(AccountID(1)), .catchingUp(AccountID(1))] {
      schedule.add(purpose, for: purpose, at: .zero)
    }
    while let (purpose, isAwaited) = schedule.next(at: .zero + .seconds(8)) {
      #expect(isAwaited == (purpose == .replica))
    }
  }

  @Test("A read from the disk is unwanted when all its readers have left, and its ticket can be used again")
  func withdrawn() throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    harness.publish([Draft("a")])
    harness.settle()
    func send(_ ticket: Ticket, _ start: ReadStart, _ filters: [Filter]) {
      let read = ReadRequest(filters: filters, start: start, maximumBytes: 1000)
      harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: ticket, .read(read)))
    }
    let tickets = [try harness.ask(.after(.zero), ["a"]), try harness.ask(.after(.zero), ["a"])]
    var unwanted: [[ReadTicket]] = []
    for ticket in tickets {
      harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: ticket, .withdrawal))
      #expect(harness.takeRead(ticket) != nil, "the router waits for this")
      var output = ReplicaOutput()
      harness.replica.endTurn(at: harness.now, wall: harness.wall, into: &output)
      unwanted.append(output.unwantedReads)
    }
    #expect(unwanted == [[], harness.reads.map(\.ticket)] && harness.replica.status.waitingReads == 0)

    harness.replies = []
    send(tickets[0], .after(.zero), [try Filter("a")])
    harness.settle()
    #expect(Seen.all(try #require(harness.takeRead(tickets[0])).result.get().pieces).count == 1)
    #expect(harness.takeRead(tickets[1]) == nil)
  }

  @Test("The status says how long a reader has been waiting for the disk")
  func waiting() throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    harness.publish([Draft("a")])
    harness.settle()
    _ = try harness.ask(.after(.zero), ["a"])
    harness.tick(after: 3000)
    #expect(harness.replica.status.readerWait == .seconds(3))
    harness.settle()
    #expect(harness.replica.status.readerWait == .zero)
  }

  @Test(
    "A page that has waited long for the disk ends with what it has, also if its next read is dropped",
    arguments: [ReadStart.after(.zero), .earliest, .time(WallTime(milliseconds: 1))], [false, true])
  func latePage(start: ReadStart, isDropped: Bool) throws {
    let harness = try Harness { ($0.recentTailBytes, $0.readChunkBytes) = (0, 1000) }
    harness.publish((0..<100).map { Draft("a", "\($0)") })
    harness.settle()
    let ticket = try harness.ask(start, ["a"])
    if isDropped {
      harness.read()
      var output = ReplicaOutput()
      harness.replica.readDropped(harness.reads.removeFirst().ticket, into: &output)
      harness.replies += output.replies
    } else {
      harness.tick(after: 2000)
    }
    harness.settle()
    let page = try #require(harness.takeRead(ticket)).result.get()
    let messages = Seen.all(page.pieces)
    #expect((1..<100).contains(messages.count) && messages.last?.offset == page.upTo.value)
  }

  @Test("A replica forgets old withdrawals and runs of expired messages when they are too many")
  func forgetting() {
    var withdrawn = WithdrawnReads()
    let readers = (0...2 * WithdrawnReads.generation).map {
      Requester(edge: EdgeLoopID(1), ticket: Ticket(UInt64($0)), account: .node)
    }
    for reader in readers { withdrawn.insert(reader) }
    #expect(readers.firstIndex(where: withdrawn.contains) == WithdrawnReads.generation)

    var runs = ExpiredRuns(ReplicaReadLimits())
    let offsets = (0...ReplicaReadLimits().expiredRuns).map { Offset(UInt64($0 + 2)) }
    for offset in offsets { runs.note(from: offset, previous: Offset(1)) }
    #expect(offsets.filter { runs.previous(ofRunFrom: $0) != nil } == offsets.suffix(1))
  }

  @Test("A dropped read is refused as overloaded, and can be repeated")
  func dropped() throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    harness.publish([Draft("a")])
    harness.settle()
    let ticket = try harness.ask(.after(.zero), ["a"])
    var output = ReplicaOutput()
    harness.replica.readDropped(harness.reads.removeFirst().ticket, into: &output)
    harness.replies += output.replies
    let reply = try #require(harness.takeRead(ticket))
    #expect(throws: ShardError.overloaded) { try reply.result.get() }
    #expect(harness.replica.status.waitingReads == 0)
    #expect(Seen.all(try harness.page(.after(.zero), ["a"]).pieces).count == 1)
  }
}
