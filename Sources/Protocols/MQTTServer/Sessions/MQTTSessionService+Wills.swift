internal import Access
internal import Core
internal import EdgeKit
internal import MQTTSessions
internal import ShardAPI

/// Publishes wills. After a failure, nothing is repeated here: the leader sends a will again until it is removed.
///
/// ```
///   a late will ─▶ is its client back? ─▶ publish, if the topic is unchanged ─▶ remove from the session's shard
/// ```
extension MQTTSessionService {
  /// Publishes a will that is due. The shard's leader sends it to the edge on its own node.
  func publishWill(_ record: Bytes, _ shard: ShardID, _ number: UInt64, late: LateWill? = nil) {
    // The leader sends it again.
    guard edge.accessControl?.policy.stored.isComplete != false else { return }
    guard let length = record.withUnsafeBytes({ RecordView.draftLength($0) }) else { return }
    let suffix = record.slice(length..<record.count)
    let sender = suffix.isEmpty ? AbsentSender.anonymous : try? AbsentSender(decoding: suffix)
    record.slice(0..<length).withUnsafeBytes { bytes in
      let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
      // The client may have lost the permission during the will's delay, or its node may have failed.
      if let control = edge.accessControl, suffix != SessionWill.approval,
        sender?.mayPublish(to: view.topic, by: control, at: edge.wallTime) != true
      {
        edge.counters.requestsRefused += 1
        let detail = "The sender of a will may no longer publish to its topic."
        let gone = ClientDescription(address: .unknown, transport: mqtt.transport.name)
        edge.record(Refusal(.forbidden, detail, topic: Bytes(copying: view.topic), client: gone))
        return request(shard, .change(.removeWill(number)), for: .answerToLeader, paidBy: .node)
      }
      let isFromServer = edge.accessControl.flatMap { sender?.isServer(by: $0) } ?? false
      let will = WillDelivery(
        shard: shard, number: number, record: record.slice(0..<length), isFromServer: isFromServer, late: late)
      if late == nil { publish(will, expectedHead: nil) } else { checkReturn(for: will) }
    }
  }

  private func checkReturn(for will: WillDelivery) {
    guard WillIdentity(of: will.record) == nil else { return findHolders(of: will, from: ShardID(0), .blank) }
    let topic = Topic(trusting: will.record.withRecord { Bytes(copying: $0.topic) })
    mqtt.authority.readCurrentValue(of: topic, registry.ticket(for: .will(will)))
  }

  func handleCurrentValue(_ reply: ReadReply) {
    // The message that has caused a conflict can be the new value, so the page must include it.
    guard case .will(let will)? = registry.complete(reply.ticket), let late = will.late,
      case .success(let page) = reply.result, page.upTo >= (will.head ?? .zero)
    else { return }
    let value = page.pieces.first { !$0.isEmpty }
    let isSuperseded = will.record.withRecord { own in value?.withRecord { late.isSuperseded(own, by: $0) } }
    if isSuperseded == true { return remove(will) }
    publish(will, ifHeadIs: will.head ?? value?.withRecord { $0.offset } ?? .zero)
  }

  /// Asks one shard after the other. A client that connects behind this search and publishes moves the topic's head.
  func findHolders(of will: WillDelivery, from shard: ShardID, _ found: WillHolders) {
    if shard.index < edge.shardMap.count, let identity = WillIdentity(of: will.record) {
      query(shard, .holders(identity), for: .holders(will, shard, found))
    } else if will.late?.isSuperseded(by: found, at: edge.wallTime) == true {
      remove(will)
    } else {
      publish(will, ifHeadIs: will.head ?? .zero)
    }
  }

  private func publish(_ will: WillDelivery, ifHeadIs head: Offset) {
    publish(will, expectedHead: will.conflicts < WillDelivery.maximumConflicts ? head : nil)
  }

  private func publish(_ will: WillDelivery, expectedHead: Offset?) {
    // If clients share the topic of their wills, one will must not look like the return of another client.
    var record = ByteBuffer(capacity: will.record.count)
    record.append(will.record)
    record.store(littleEndian: UInt32(0), at: RecordLayout.publisher)
    mqtt.authority.publish(
      encoded: record.bytes, isFromServer: will.isFromServer,
      expectedHead: expectedHead,
      registry.ticket(for: .will(will)))
  }

  func willPublished(_ result: PublishResult) {
    guard case .will(var will)? = registry.complete(result.ticket) else { return }
    switch result.outcome {
    case .refused(.headMoved(let head)):
      will.head = head
      will.conflicts += 1
      checkReturn(for: will)
    // A will that is refused for a lasting reason must go too: the wills of other clients wait behind it.
    case .accepted, .duplicate, .refused(.topicClosed), .refused(.memoryFull): remove(will)
    case .refused(let error) where Problem(error).limit == .user || error == .keysFull:
      edge.record(error, ofRecordOf: will.owner)
      remove(will)
    case .refused: break
    }
  }

  private func remove(_ will: WillDelivery) {
    request(will.shard, .change(.removeWill(will.number)), for: .answerToLeader, paidBy: .node)
  }
}

extension WillDelivery {
  fileprivate var owner: Owner {
    record.withUnsafeBytes { Owner(of: RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).key) }
  }
}
