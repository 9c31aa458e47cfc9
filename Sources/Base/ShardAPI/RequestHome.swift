public import Core

/// What decides the shard of a request, so that a router can pass it on after a split.
public enum RequestHome: Sendable {
  case topic(Bytes)
  /// See `ShardMap.shard(storing:)`.
  case name(Bytes)
  /// What no split moves, such as the tables that only shard 0 has.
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
  /// The shards that now have what `shard` had when there were `count` shards. It is the first of them.
  public func successors(of shard: ShardID, since count: Int) -> [ShardID] {
    var found = [shard]
    for child in count..<self.count where found.contains(splits[child - 1].parent) { found.append(ShardID(child)) }
    return found
  }
}
