import Core
import Feeds
import SharedSubscriptions

extension MessageSource {
  mutating func group() -> GroupName { GroupName(name: Bytes(text()), filter: filters(atLeast: 1)[0]) }

  mutating func groupOperations() -> [GroupOperation] {
    let offsets = (0..<random.below(5)).map { _ in offset() }
    return [
      .join(
        GroupMembership(
          opening: random.next(), members: random.below(GroupLimits.members + 1),
          credit: random.below(GroupLimits.credit + 1), holding: offsets)),
      .join(GroupMembership(opening: 1, members: 1, credit: 0)),
      .leave(opening: random.next(), isPermanent: random.below(2) == 0), .acknowledge(offsets),
      .release(opening: random.next(), offsets), .claim(session: random.next(), offsets),
      .extendExpiry(seconds: UInt32(random.below(1000))),
      .finish(offsets), .delete, .reset(Offset(UInt64(random.below(1000)))),
    ]
  }

  mutating func groupReplies() -> [ShardReply] {
    let gap = ReadGap(reason: .expired, from: Offset(2), to: offset(), skipped: random.next())
    let contents: [GroupReply.Content] = [
      .answer(ticket(), nil), .answer(ticket(), .overloaded), .answer(ticket(), .notLeader(node())),
      .ended(.notLeader(nil)),
      .push(GroupPush(group: group(), opening: random.next(), pieces: [records(2, from: 5), records(1, from: 12)])),
      .push(GroupPush(group: group(), opening: 1, pieces: [], gap: gap)),
      .push(GroupPush(group: group(), opening: 0, pieces: [], finished: [offset()])),
    ]
    return contents.map { .group(GroupReply(shard: shard(), $0)) }
  }
}

extension ShardReply {
  static func group(_ reply: GroupReply) -> ShardReply {
    switch reply.content {
    case .answer(let ticket, let refusal):
      .answer(
        FeatureAnswer(
          shard: reply.shard, ticket: ticket, result: refusal.map { .failure($0) } ?? .success(GroupAnswer.blank)))
    case .push(let push): .push(push, pieces: push.pieces, from: reply.shard)
    case .ended(let reason): .feature(FeatureReply(shard: reply.shard, feature: .sharedSubscriptions, .ended(reason)))
    }
  }
}
