internal import Core

/// The split tests that all topics of a shard pass, and those that all of them fail. Two shards, even from different
/// maps, can share topics only if no test separates them.
struct ShardBounds {
  private struct Question: Hashable {
    let test: ShardMap.Test
    /// The bit of the hash; nil for a filter.
    var bit: Int?
  }

  private var answers: [Question: Bool] = [:]

  /// One for each shard.
  static func all(in map: ShardMap) -> [ShardBounds] {
    var all = [ShardBounds()]
    for split in map.splits {
      var child = all[split.parent.index]
      var question = Question(test: split.test)
      if case .hash = split.test { question.bit = child.answers.keys.count { $0.bit != nil } }
      child.answers[question] = true
      all.append(child)
      all[split.parent.index].answers[question] = false
    }
    return all
  }

  func mayShareTopics(with other: ShardBounds) -> Bool { !answers.contains { other.answers[$0.key] == !$0.value } }
}
