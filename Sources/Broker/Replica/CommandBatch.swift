internal import Core
internal import Feeds
internal import Shard

/// The commands of one turn, which usually become one entry of the log. Acknowledgements of the same consumer are merged, so that frequent
/// acknowledgements by many subscribers need only one small entry.
struct CommandBatch {
  private(set) var commands: [ShardCommand] = []
  /// Requests for consumers that arrived after these commands. They are answered after them.
  var lookups: [ConsumerLookup] = []
  private var requesters: [[CommandRequester]] = []
  /// The index of the acknowledgement of each consumer into which later ones can be merged. For lookups only.
  private var mergeable: [String: Int] = [:]

  var isEmpty: Bool { commands.isEmpty }
  var isFull: Bool { commands.count >= ShardCommand.maximumPerEntry }

  mutating func add(_ command: ShardCommand, _ requester: CommandRequester?) {
    commands.append(command)
    requesters.append(requester.map { [$0] } ?? [])
    switch command {
    case .openConsumer(let name, _, _), .deleteConsumer(let name): mergeable[name] = nil
    case .acknowledge(let name, _, _): mergeable[name] = commands.count - 1
    case .removeOwned: mergeable.removeAll()
    case .forgetTopics, .eraseDeleted, .session, .openGroup, .acknowledgeGroup, .claimGroup, .closeGroup, .extendGroupExpiry: break
    }
  }

  mutating func add(_ command: ShardCommand, requestedBy commandRequesters: [CommandRequester]) {
    add(command, nil)
    requesters[requesters.count - 1] = commandRequesters
  }

  /// Merges an acknowledgement into an earlier one. Returns false if that is not possible.
  mutating func merge(_ name: String, _ cursor: Cursor, reset: Bool, _ requester: CommandRequester) -> Bool {
    guard !reset, let index = mergeable[name], case .acknowledge(_, let known, let wasReset) = commands[index],
      known.cluster == cursor.cluster
    else { return false }
    var folded = known
    for position in cursor.positions { folded.advance(to: position) }
    commands[index] = .acknowledge(name: name, cursor: folded, reset: wasReset)
    requesters[index].append(requester)
    return true
  }

  mutating func removeAll() -> (commands: [ShardCommand], requesters: [[CommandRequester]], lookups: [ConsumerLookup]) {
    defer { self = CommandBatch() }
    return (commands, requesters, lookups)
  }
}
