internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import EdgeKit
internal import FeatureKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Security
internal import Shard
internal import ShardAPI

/// This program with one more format level, and a feature that needs it: a counter in shard 0. The other nodes really
/// lack the feature, so they cannot apply its commands or read its part of a snapshot.
struct NextRelease: Plugin {
  static let level = FormatLevel(FormatLevel.newest.number + 1, since: "99.0.0")
  static let path = "/v1/counter"

  static func adjust(_ configuration: inout NodeConfiguration) {
    configuration.levels = configuration.levels.lowerBound...level
    configuration.extraPlugins = [NextRelease()]
    configuration.adjustBroker = { [adjust = configuration.adjustBroker] settings in
      adjust(&settings)
      settings.features.append(CounterFeature.self)
    }
  }

  static func isDemanded(by error: String) -> Bool { error.contains("needs release \(level.release) or newer") }

  /// Checks that the old program would refuse the directory of a broker that has committed a command of the feature.
  static func checkLevel(of commits: Bytes, on broker: SimulatedMachine) throws(CheckError) {
    var usesFeature = false
    commits.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.kind == .command {
        // The ledger reports a command that does not decode.
        let commands = (try? ShardCommand.decode(entry.body)) ?? []
        for case .feature(Count.feature, _, _, _) in commands { usesFeature = true }
      }
    }
    guard usesFeature, let saved = broker.disk.nodeState?.level, saved < level else { return }
    throw CheckError("\(broker.name) stores a command of level \(level.number) in a directory of level \(saved.number)")
  }

  func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    http.add([.post], Self.path, for: .admin) { request throws(Problem) in
      let respond = request.onSuccess { (count: Count) throws(Problem) in
        request.respond(json: { $0.member("count", count.value) })
      }
      request.client.ask(ShardID(0), .feature(FeatureRequest(Count(value: 1), .forClient))) {
        (result: Result<Count, Problem>) in respond(result)
      }
    }
  }
}

private struct Count: FeatureValue {
  static let feature = FeatureTag(200)
  static let blanks = [Count(value: 0)]

  var value: UInt64
  var home: RequestHome? { .sameShard }
  var requiredAccess: RequiredAccess { .admin }

  func coded(by c: Coder) -> Self { Self(value: c.number(value)) }
}

private struct CounterTable: FeatureTable {
  static let feature = Count.feature

  private var count = Count(value: 0)

  var memory: Int { 0 }

  mutating func apply(_ command: Count, at offset: Offset, time: WallTime) -> Result<Count, ShardError> {
    count.value += command.value
    return .success(count)
  }

  func snapshot() -> (count: Int, item: (Int) -> Count) { (count.value > 0 ? 1 : 0, { _ in count }) }

  mutating func restore(_ item: Count) -> Bool {
    count = item
    return true
  }

  func keep(_ half: ShardHalf) {}
  func list(into listing: inout OwnedListing) {}
  func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

private final class CounterFeature: ShardFeature {
  typealias Answer = Count

  static let level = NextRelease.level
  static let requirement = ShardRequirement.leading
  static let gauges: [FeatureGauge] = []

  func handle(_ operation: Count, from requester: Requester, _ shard: ShardContext<CounterTable>) {
    shard.propose(operation) { shard.reply(to: requester, $0) }
  }

  func handle(_ event: ShardEvent, _ shard: ShardContext<CounterTable>) {}
  func measure(_ shard: ShardContext<CounterTable>) -> [FeatureGauge: Int] { [:] }
}
