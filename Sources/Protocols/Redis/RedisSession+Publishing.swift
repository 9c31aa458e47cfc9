internal import Core
internal import Presence
internal import EdgeKit
internal import ShardAPI

/// One client's publishes that have no reply yet, in order. It also tracks whether a new message could overtake them,
/// in which case the new message must wait.
struct RedisPublishes {
  struct Entry {
    let number: UInt32
    let isSilent: Bool
    /// The size of the record until the shard has acknowledged or refused it, and then 0.
    var bytes = 0
    /// The number of subscribers, or nil until the shard's leader has counted them.
    var subscribers: Int?
    var error: RedisError?

    var isComplete: Bool { bytes == 0 && (subscribers != nil || error != nil) }
  }

  var entries = Queue<Entry>()
  /// The sum of the entries' `bytes`.
  var bytes = 0
  /// The shard of the pending messages. A message for another shard could overtake them.
  var shard = ShardID(0)
  /// The number of shards when they were sent. After a split, the same topic may map to another shard.
  var shardCount = 0
  var areStored = true

  var isEmpty: Bool { entries.isEmpty }

  /// Whether the leader may not have pushed all of these messages to subscribers yet. For a stored message, the
  /// acknowledgement proves the push. For an unstored one, it only means "sent to the leader", so the proof is the
  /// subscriber count, whose request follows the message.
  var canBeOvertaken: Bool { areStored ? bytes > 0 : !isEmpty }

  /// Whether the pending publishes have reached their limit in number or bytes, divided by `divisor`.
  func exceedsLimits(dividedBy divisor: Int = 1) -> Bool {
    entries.count >= RedisLimits.unansweredPublishes / divisor || bytes >= RequestLimits.unansweredBytes / divisor
  }
}

/// PUBLISH and SPUBLISH. The reply needs two answers of the shard, which travel together: the acknowledgement, and the
/// number of subscribers.
extension RedisSession: CountReceiver {
  /// Returns false if the message must wait.
  func publish(_ request: RedisRequest, sharded: Bool, _ client: Client) -> Bool {
    let channel = request[1]
    let payload = request[2]
    let limit = redis.maximumMessage(of: client)
    guard payload.byteCount <= limit else {
      return refuse(tooLarge: RedisError("A message can have at most \(limit) bytes."), channel, client)
    }
    return redis.prefix.withTopic(of: channel, sharded: sharded) { topic in
      topic.withUnsafeBytes { publish(payload, to: $0, client) }
    }
      ?? refuse(tooLarge: .longChannel, channel, client)
  }

  @inline(__always) private func publish(
    _ payload: RawSpan, to topic: UnsafeRawBufferPointer, _ client: Client
  ) -> Bool {
    // Channels can be in several shards if there is no prefix, or there are retention rules. Order is guaranteed only
    // within a shard: another shard could push the next message sooner, for example during an election in the first.
    let map = redis.edge.shardMap
    let shard = map.shard(of: topic)
    // An unstored message does not wait for the log, so it too could overtake.
    let isStored = !redis.edge.clusterSettings.isUnstored(topic)
    if publishes.shard != shard || publishes.shardCount != map.count || publishes.areStored != isStored,
      publishes.canBeOvertaken
    {
      pause = .order
      return false
    }
    let number = redis.edge.requestNumbers.next()
    var message = NewMessage(topic: topic.bytes, payload: payload)
    message.number = number
    message.draft.flags = RecordFlags(payload: payload, isJSON: false)
    if !isStored { message.draft.flags.insert(.unstored) }
    do { try client.publish(&message) } catch { return refusePublish(RedisError(error), client) }
    let isCounted = !isSilent || !isStored
    if isCounted {
      redis.counts.countReceivers(ofPublished: topic, isStored: isStored, number: number, for: self, client)
    }
    let bytes = RecordLayout.headerSize + topic.count + payload.byteCount
    publishes.entries.append(
      RedisPublishes.Entry(number: number, isSilent: isSilent, bytes: bytes, subscribers: isCounted ? nil : 0))
    publishes.bytes += bytes
    publishes.shard = shard
    publishes.shardCount = map.count
    publishes.areStored = isStored
    if publishes.exceedsLimits() { pause = .room }
    return true
  }

  private func refuse(tooLarge error: RedisError, _ channel: RawSpan, _ client: Client) -> Bool {
    client.recordRefusal(.tooLarge, error.text, topic: Bytes(copying: channel))
    return refusePublish(error, client)
  }

  private func refusePublish(_ error: RedisError, _ client: Client) -> Bool {
    if publishes.isEmpty {
      reply(client) { $0.append(error: error) }
    } else {
      publishes.entries.append(
        RedisPublishes.Entry(number: redis.edge.requestNumbers.next(), isSilent: isSilent, error: error))
      if publishes.exceedsLimits() { pause = .room }
    }
    return true
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    guard let index = publishes.entries.index(ofRequest: number, { $0.number }) else { return }
    publishes.bytes -= exchange(&publishes.entries[index].bytes, with: 0)
    if case .refused(let error) = outcome {
      publishes.entries[index].error =
        error.outcome == .refused
        ? RedisError(Problem(error))
        : RedisError("A broker failed or is too slow. The message may have been published.")
    }
    sendReplies(client)
  }

  func counted(_ number: UInt32, _ result: Result<Int, ShardError>, _ client: Client) {
    guard !hasEnded, let index = publishes.entries.index(ofRequest: number, { $0.number }) else { return }
    switch result {
    case .success(let count): publishes.entries[index].subscribers = count
    case .failure:
      guard publishes.entries[index].error == nil else { break }
      publishes.entries[index].error = RedisError(
        "The message was published, but its subscribers could not be counted.")
    }
    sendReplies(client)
  }

  private func sendReplies(_ client: Client) {
    while !publishes.isEmpty, publishes.entries[0].isComplete {
      let entry = publishes.entries.removeFirst()
      guard !entry.isSilent else { continue }
      if let error = entry.error {
        client.output.own.append(error: error)
      } else {
        client.output.own.append(integer: entry.subscribers ?? 0)
      }
      if !client.isWriteScheduled { client.scheduleWrite() }
    }
    guard !isEnding else { return publishes.isEmpty ? client.closeWhenSent() : () }
    switch pause {
    case .replies: if publishes.isEmpty { resume(client) }
    case .order: if !publishes.canBeOvertaken { resume(client) }
    case .room: if !publishes.exceedsLimits(dividedBy: 2) { resume(client) }
    case .nothing, .answer: break
    }
  }
}
