public import Core
internal import ShardAPI

/// The regular heartbeat of an `Attachment`, or the leader's answer to it. An edge with 16 event loops has 1,024
/// attachments to 64 shards, so a link collects their heartbeats in one message.
///
/// The link says which of the two it is: the node that has opened a link sends requests, and the other one answers.
public struct AttachmentHeartbeat: Coded {
  public static let blanks = [Self(shard: .blank, loop: EdgeLoopID(0), epoch: .first, stamp: .blank)]
  public static let canGrow = false

  private static let signal = Attachment.Signal.heartbeat(receivedBytes: 0)

  private let shard: ShardID
  private let loop: EdgeLoopID
  /// An answer has no epoch, and says `first`.
  private let epoch: Epoch
  private let stamp: Attachment.Stamp

  public func coded(by c: Coder) -> Self {
    Self(shard: c.value(shard), loop: EdgeLoopID(c.number(loop.value)), epoch: c.value(epoch), stamp: c.value(stamp))
  }
}

extension AttachmentHeartbeat {
  /// Nil for any other message. That includes a heartbeat that confirms bytes, because the leader waits for that one.
  public init?(_ message: NodeMessage) {
    switch message {
    case .request(let shard, let request):
      guard let feature = request.feature, feature.feature == .attachment, let stamp = feature.stamp,
        case .value(let value) = feature.message, value as? Attachment.Signal == Self.signal
      else { return nil }
      self.init(shard: shard, loop: request.edge, epoch: request.epoch, stamp: stamp)
    case .reply(let loop, .feature(let reply)):
      guard reply.feature == .attachment, let stamp = reply.stamp, case .push(.value(let value), _) = reply.content,
        value as? Attachment.Signal == Self.signal
      else { return nil }
      self.init(shard: reply.shard, loop: loop, epoch: .first, stamp: stamp)
    default: return nil
    }
  }

  public var asRequest: NodeMessage {
    var request = ShardRequest(Self.signal, stamp, from: loop)
    request.epoch = epoch
    return .request(shard, request)
  }

  public var asAnswer: NodeMessage { .reply(edge: loop, .push(Self.signal, from: shard, stamp: stamp)) }
}
