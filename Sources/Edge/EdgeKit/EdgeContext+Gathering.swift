public import Core
public import ShardAPI

extension EdgeCommands {
  /// Asks the selected shards in parallel, and passes their results in ascending order of shard.
  ///
  /// If a shard splits before it answers, the halves that `select` picks from the new map are asked instead. Each topic
  /// and each name is thus covered by exactly one result, and no result is `ShardError.split`.
  public func gather<Answer>(
    from select: @escaping (ShardMap) -> [ShardID],
    asking ask: @escaping (ShardID, _ reply: @escaping (Result<Answer, ShardError>) -> Void) -> Void,
    then: @escaping ([(shard: ShardID, result: Result<Answer, ShardError>)]) -> Void
  ) {
    var results: [(shard: ShardID, result: Result<Answer, ShardError>)] = []
    var remaining = 1
    func replaceRequest(by shards: [ShardID]) {
      let count = shardMap.count
      remaining += shards.count
      for shard in shards {
        ask(shard) { result in
          guard result.refusal == .split else {
            results.append((shard, result))
            return replaceRequest(by: [])
          }
          let successors = Set(self.shardMap.successors(of: shard, since: count))
          replaceRequest(by: select(self.shardMap).filter(successors.contains))
        }
      }
      remaining -= 1
      if remaining == 0 { then(results.sorted { $0.shard < $1.shard }) }
    }
    replaceRequest(by: select(shardMap))
  }
}
