import Core
import MQTT
import ShardAPI
import Testing

@testable import MQTTSessions

/// What is held back, numbered, saved and restored for a session.
@Suite struct MQTTSessionPersistenceTests {
  /// The channel of a connected client, and the stored state of its session.
  private final class Fixture {
    var channel: MQTTChannel
    let persistence = MQTTSessionPersistence(client: CompactBytes(Bytes("c")), shard: ShardID(0), nonce: 7)
    let version: MQTTVersion

    init(_ version: MQTTVersion = .v5) {
      self.version = version
      channel = MQTTChannel(settings: MQTTChannelSettings(), at: .zero)
      persistence.epoch = 1
      persistence.identity = 9
      persistence.isDurable = true
      var connect = MQTTConnect(version, clientIdentifier: Bytes("c"))
      connect.isCleanStart = false
      _ = send { connect.append(into: &$0) }
      var output = MQTTChannelOutput()
      channel.accept(MQTTConnectAcceptance(), at: .zero, into: &output)
    }

    func send(_ body: (inout ByteBuffer) -> Void) -> [MQTTAction] {
      var bytes = ByteBuffer()
      body(&bytes)
      var output = MQTTChannelOutput()
      _ = channel.receive(bytes.bytes, at: .zero, into: &output)
      return output.actions
    }

    /// A PUBLISH of the client, as the channel returns it.
    func publish(_ identifier: UInt16, _ qos: MQTTQoS = .exactlyOnce) throws -> MQTTPublishRequest {
      let head = MQTTPublishHead(qos: qos, packetIdentifier: identifier)
      let actions = send { head.append(version, topic: Bytes("t"), payload: Bytes("x"), into: &$0) }
      guard case .publish(let request)? = actions.first else { throw Unexpected() }
      return request
    }

    /// A save as it is sent to the shard.
    func save() -> SessionSave {
      var save = SessionSave(persistence.claim, number: 0, subscriptions: nil, progress: nil)
      persistence.fill(&save, of: channel, subscriptions: { [] }, backlog: [], cursors: { [] })
      save.number = persistence.beginSave(at: .zero)
      return save
    }
  }

  private struct Unexpected: Error {}

  @Test("A gap notice is stored until the client acknowledges a later delivery or disconnects normally")
  func gaps() throws {
    let scene = Fixture()
    let gap = ReadGap(reason: .expired, from: Offset(3), to: Offset(9), skipped: 6)
    func kept() throws -> [ReadGap] {
      let saved = scene.save()
      let bytes = try #require(saved.progress)
      let progress = try MQTTSessionProgress(decoding: bytes.bytes)
      return scene.persistence.gaps(of: progress).map(\.gap)
    }
    scene.persistence.trackDelivery(1)
    scene.persistence.trackGap(gap, of: ShardID(2))
    #expect(try kept() == [gap])
    scene.persistence.trackDelivery(2)
    scene.persistence.trackDelivery(3)
    scene.persistence.confirmDelivery(1)
    scene.persistence.confirmDelivery(3)
    #expect(try kept() == [gap])
    scene.persistence.confirmDelivery(2)
    #expect(try kept() == [])
    scene.persistence.trackGap(gap, of: ShardID(2))
    scene.persistence.discardPendingGaps()
    #expect(try kept() == [])
    for number in 1...100 {
      scene.persistence.trackGap(ReadGap(reason: .future, from: Offset(UInt64(number)), to: .zero), of: ShardID(0))
    }
    #expect(try kept().map(\.from.value) == Array(37...100))
  }

  @Test("A QoS 2 message waits until its number is saved, and later messages wait behind it")
  func waits() throws {
    let scene = Fixture()
    #expect(scene.persistence.handlePublish(try scene.publish(1, .atLeastOnce)) == .forward(number: nil))
    #expect(scene.persistence.handlePublish(try scene.publish(2)) == .hold(needsSave: true))
    #expect(scene.persistence.handlePublish(try scene.publish(3, .atLeastOnce)) == .hold(needsSave: false))
    scene.persistence.requestSave()
    let save = scene.save()
    #expect(save.number == 1)
    var bytes = ByteBuffer()
    #expect(scene.persistence.finishSave(into: &bytes).map(\.number) == [1, nil])
    #expect(scene.persistence.handlePublish(try scene.publish(4, .atLeastOnce)) == .forward(number: nil))
  }

  @Test("The number of a message is removed only if the message is certainly not stored")
  func refusals() throws {
    let scene = Fixture()
    for identifier in 1...3 as ClosedRange<UInt16> {
      _ = scene.persistence.handlePublish(try scene.publish(identifier))
    }
    #expect(scene.persistence.forgetNumber(1, refused: .noQuorum, in: .v5))
    #expect(!scene.persistence.forgetNumber(2, refused: .unknownOutcome, in: .v5))
    // Before MQTT 5 the client sends the same message again.
    #expect(!scene.persistence.forgetNumber(3, refused: .noQuorum, in: .v311))
    #expect(scene.persistence.numbers == [2: 2, 3: 3])
    // Another connection restores the numbers, but cannot know whether the messages were stored.
    let save = scene.save()
    let next = Fixture()
    _ = try next.persistence.resume(
      SavedSession(subscriptions: Bytes(), progress: try #require(save.progress), isExact: false))
    #expect(next.persistence.numbers == [2: 2, 3: 3])
    #expect(!next.persistence.forgetNumber(2, refused: .noQuorum, in: .v5))
    next.persistence.release(2)
    #expect(next.persistence.numbers == [3: 3])
  }

  @Test("A save that begins during another one also contains the subscriptions, because the first one may fail")
  func saveDuringSave() throws {
    let scene = Fixture()
    scene.persistence.hasUnsavedSubscriptions = true
    #expect(scene.save().subscriptions != nil)
    #expect(scene.persistence.isSaving)
    #expect(scene.save().subscriptions != nil)
    var bytes = ByteBuffer()
    _ = scene.persistence.finishSave(into: &bytes)
    #expect(scene.save().subscriptions == nil)
  }

  @Test("A session can resume if only its progress was ever saved")
  func progressAlone() throws {
    let scene = Fixture()
    _ = try scene.persistence.resume(SavedSession(subscriptions: Bytes(), progress: Bytes(), isExact: false))
    _ = scene.persistence.handlePublish(try scene.publish(5))
    let save = scene.save()
    #expect(save.subscriptions == nil)
    let next = Fixture()
    let (state, _) = try next.persistence.resume(
      SavedSession(subscriptions: Bytes(), progress: try #require(save.progress), isExact: false))
    #expect(state.subscriptions.isEmpty)
    #expect(next.persistence.numbers == [5: 1])
    #expect(next.persistence.handlePublish(try next.publish(5)) == .forward(number: 1))
  }

  @Test("A stored cursor continues in new shards where their parent was, and a message is looked for in all its heirs")
  func afterSplits() throws {
    let map = try ShardMap(
      splits: [(0, 10), (0, 20), (1, 30)].map { (parent: Int, offset: UInt64) in
        ShardMap.Split(ShardID(parent), by: .hash(together: []), at: Offset(offset))
      })
    func offsets(after stored: [UInt16: UInt64]) -> [UInt64?] {
      let cursor = MQTTSessionProgress.SubscriptionCursor(
        subscriptions: [0], shardCursors: stored.map { .init(shard: $0, start: 0, offset: $1, valuesAfter: nil) })
      return map.all.map { cursor.cursor(of: $0, in: map)?.offset }
    }
    #expect(offsets(after: [0: 7]) == [7, 7, 7, 7])
    #expect(offsets(after: [0: 15, 1: 3]) == [15, 3, 15, 3])
    #expect(offsets(after: [0: 50]) == [50, 10, 20, 10])

    func searchedShards(_ shard: Int, _ offset: UInt64) -> [Int] {
      let token = MQTTDeliveryToken.make(ShardID(shard), Offset(offset), isCurrent: false)
      var redelivery = MQTTRedelivery(token: token, wasSent: true)
      var found: [Int] = []
      while let place = redelivery.nextPlace(in: map) {
        found.append(place.shard.index)
        redelivery.searchedShards = place.shard.index + 1
      }
      return found
    }
    #expect(searchedShards(0, 7) == [0, 1, 2, 3])
    #expect(searchedShards(0, 15) == [0, 2])
    #expect(searchedShards(1, 15) == [1, 3])
    #expect(searchedShards(0, 21) == [0])
    #expect(searchedShards(4, 1) == [])
  }

  @Test("A busy session is in the list of deferred saves only once, and is not saved if nothing has changed")
  func queuedOnce() throws {
    let scene = Fixture()
    var registry = MQTTSessionRegistry<Int>(owner: EdgeIdentity(2), shards: 1)
    let persistence = scene.persistence
    let pause = TimeSpan.seconds(1)
    var bytes = ByteBuffer()
    for number in 1...100 {
      persistence.hasUnsavedProgress = true
      registry.queueDeferredSave(3, persistence)
      // A step of QoS 2 also saves the progress.
      _ = persistence.beginSave(at: .zero + .milliseconds(number))
      _ = persistence.finishSave(into: &bytes)
      #expect(registry.removeDueSaves(at: .zero + .milliseconds(number), every: pause) { _ in persistence }.isEmpty)
    }
    #expect(registry.deferredSaves == [3])
    persistence.hasUnsavedProgress = true
    registry.queueDeferredSave(3, persistence)
    #expect(registry.removeDueSaves(at: .zero + .seconds(2), every: pause) { _ in persistence } == [3])
    #expect(registry.deferredSaves.isEmpty)
    // It was saved since the last change, so there is nothing to do.
    registry.queueDeferredSave(3, persistence)
    _ = persistence.beginSave(at: .zero + .seconds(2))
    _ = persistence.finishSave(into: &bytes)
    #expect(
      registry.removeDueSaves(at: .zero + .seconds(4), every: pause) { _ in persistence }.isEmpty
        && registry.deferredSaves.isEmpty)
    // A session that has ended is removed from the list.
    registry.queueDeferredSave(3, persistence)
    #expect(
      registry.removeDueSaves(at: .zero + .seconds(4), every: pause) { _ in nil }.isEmpty
        && registry.deferredSaves.isEmpty)
  }
}
