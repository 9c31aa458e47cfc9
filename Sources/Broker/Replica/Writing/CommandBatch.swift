internal import FeatureKit
internal import Shard
internal import ShardAPI

/// Receives the outcome of a command, or its refusal.
typealias CommandCompletion = (CommandOutcome) -> Void

/// The commands of one turn, which usually become one entry of the log.
struct CommandBatch {
  private(set) var commands: [ShardCommand] = []
  private var completions: [[CommandCompletion]] = []
  /// Callbacks that run after these commands are applied.
  var barriers: [(ShardError?) -> Void] = []
  /// Identifies the batch in a `Proposal`. It changes when the commands so far can no longer be amended.
  private var number: UInt64 = 0

  var isEmpty: Bool { commands.isEmpty }
  var isFull: Bool { commands.count >= ShardCommand.maximumPerEntry }

  @discardableResult mutating func add(_ command: ShardCommand, then completion: CommandCompletion? = nil) -> Proposal {
    commands.append(command)
    completions.append(completion.map { [$0] } ?? [])
    // An amendment must not take effect before a removal that was requested earlier.
    if case .removeOwned = command { number += 1 }
    return Proposal(batch: number, index: commands.count - 1)
  }

  mutating func amend(_ proposal: Proposal, to command: ShardCommand, then completion: @escaping CommandCompletion)
    -> Bool
  {
    guard proposal.batch == number else { return false }
    commands[proposal.index] = command
    completions[proposal.index].append(completion)
    return true
  }

  mutating func removeAll() -> (
    commands: [ShardCommand], completions: [[CommandCompletion]], barriers: [(ShardError?) -> Void]
  ) {
    defer { self = CommandBatch(number: number + 1) }
    return (commands, completions, barriers)
  }
}

extension CommandBatch {
  fileprivate init(number: UInt64) { self.number = number }
}
