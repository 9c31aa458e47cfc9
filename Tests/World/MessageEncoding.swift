internal import Core
internal import Feeds
internal import Replica
internal import Wire

/// Encodes messages between nodes and decodes them again, as real links do, if the plan requires it.
extension SimulatedCluster {
  func encodeAndDecode(_ message: ReplicaMessage, of shard: Int) throws(CheckError) -> ReplicaMessage {
    guard plan.encodesMessages else { return message }
    guard case .replica(let to, let crossed) = try encodeAndDecode(.replica(ShardID(shard), message)), to == ShardID(shard), crossed == message else {
      throw CheckError("encoding and decoding changed a message between replicas: \(message)")
    }
    return crossed
  }

  func encodeAndDecode(_ request: ShardRequest, of shard: ShardID) throws(CheckError) -> ShardRequest {
    guard plan.encodesMessages else { return request }
    guard case .request(shard, let crossed) = try encodeAndDecode(.request(shard, request)) else {
      throw CheckError("encoding and decoding changed a request: \(request)")
    }
    return crossed
  }

  func encodeAndDecode(_ replies: [ShardReply], to edge: EdgeReactorID) throws(CheckError) -> [ShardReply] {
    guard plan.encodesMessages else { return replies }
    var crossed: [ShardReply] = []
    for reply in replies {
      guard case .reply(edge, let each) = try encodeAndDecode(.reply(edge: edge, reply)) else {
        throw CheckError("encoding and decoding changed a reply: \(reply)")
      }
      crossed.append(each)
    }
    return crossed
  }

  private func encodeAndDecode(_ message: NodeMessage) throws(CheckError) -> NodeMessage {
    do throws(WireError) {
      var buffer = ByteBuffer()
      try message.encode(into: &buffer)
      return try NodeMessage(decoding: buffer.freeze())
    } catch {
      throw CheckError("a message between nodes cannot be encoded and decoded: \(error) in \(message)")
    }
  }
}
