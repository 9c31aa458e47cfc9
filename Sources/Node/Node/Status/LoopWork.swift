internal import Core
internal import Hosting

/// The kinds of work that an event loop does, as named in the status and in reports of long turns.
enum LoopWork: CaseIterable, CustomStringConvertible {
  case clientSockets, accepting, clientTimers, delivering, output, accessRules
  case shardRequests, shardJobs, shardMaintenance, replicas
  case links
  case membership, status, mailbox

  /// The load that drives a kind of work, which decides the remedy.
  enum Cause: CaseIterable { case clients, shards, links, node }

  var cause: Cause {
    switch self {
    case .clientSockets, .accepting, .clientTimers, .delivering, .output, .accessRules: .clients
    case .shardRequests, .shardJobs, .shardMaintenance, .replicas: .shards
    case .links: .links
    case .membership, .status, .mailbox: .node
    }
  }

  var name: StaticString {
    switch self {
    case .clientSockets: "the sockets of clients"
    case .accepting: "accepting clients"
    case .clientTimers: "client timers and maintenance"
    case .delivering: "delivering replies and messages"
    case .output: "writing output and handling queued input"
    case .accessRules: "new access rules"
    case .links: "the links to other nodes"
    case .shardMaintenance: "the maintenance of shards"
    case .shardJobs: "the reads and jobs of shards"
    case .shardRequests: "requests to shards"
    case .replicas: "the logs and replicas of shards"
    case .membership: "routing, membership and the status"
    case .status: "the status"
    case .mailbox: "messages from other threads"
    }
  }

  var description: String { "\(name)" }

  static func times(in totals: [WorkTime]) -> [LoopWork: TimeSpan] {
    let byName = Dictionary(totals.map { ("\($0.work)", $0.time.nanoseconds) }, uniquingKeysWith: +)
    return Dictionary(uniqueKeysWithValues: allCases.map { ($0, TimeSpan(nanoseconds: byName[$0.description] ?? 0)) })
  }
}
