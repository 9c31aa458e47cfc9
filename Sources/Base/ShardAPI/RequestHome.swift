public import Core

/// The routing key of a request. After a split, the router uses it to find the shard that is now responsible.
public enum RequestHome: Sendable {
  case topic(Bytes)
  /// See `ShardMap.shard(storing:)`.
  case name(Bytes)
  /// The request stays with its shard, for example because it is for a table that only shard 0 has.
  case sameShard
}

extension ShardRequest {
  package var home: RequestHome? {
    switch operation {
    case .history(let request): .topic(request.topic.bytes)
    case .feature(let request):
      if case .value(let value as any FeatureValue) = request.message { value.home } else { nil }
    default: nil
    }
  }
}

extension ShardMap {
  /// Returns the shards that now hold what `shard` held when the cluster had `count` shards. `shard` itself comes
  /// first.
  public func successors(of shard: ShardID, since count: Int) -> [ShardID] {
    var found = [shard]
    for child in count..<self.count where found.contains(splits[child - 1].parent) { found.append(ShardID(child)) }
    return found
  }
}
