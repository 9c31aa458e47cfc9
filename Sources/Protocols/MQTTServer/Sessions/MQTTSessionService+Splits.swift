internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI

/// Shard splits. A session moves to its new shard with the same owner and epoch, so its client notices nothing.
extension MQTTSessionService {
  /// After this time, the client is told to try again.
  private static let longestWaitForMap = TimeSpan.seconds(5)

  struct SessionAwaitingMap {
    let client: SlotKey
    let opening: SessionOpening
    let opened: SessionOpened
    let shardsNeeded: Int
    let deadline: Instant
  }

  func divideSessions(of parent: ShardID, with child: ShardID) {
    registry.shardEntries.append(.init())
    guard registry.shardEntries[parent.index].sessions > 0 else { return }
    for slot in edge.clientSlots {
      guard let persistence = edge.client(inSlot: slot)?.mqttSession?.persistence, persistence.shard == parent,
        shard(of: persistence.claim.client) == child
      else { continue }
      persistence.shard = child
      guard persistence.epoch > 0, !persistence.isLost else { continue }
      registry.shardEntries[parent.index].sessions -= 1
      registry.shardEntries[child.index].sessions += 1
    }
    reportAgain(to: child)
  }

  /// Returns true if the session's last edge knew of a split that this one does not. Resuming it now would drop its
  /// progress in the new shard.
  func waitForMap(_ client: SlotKey, _ opening: SessionOpening, _ opened: SessionOpened) -> Bool {
    // `resumeSession` deals with progress that cannot be decoded.
    guard let stored = opened.kept?.progress,
      let needed = try? MQTTSessionProgress(decoding: stored.bytes).shardsNeeded, needed > edge.shardMap.count
    else { return false }
    awaitingMap.append(
      SessionAwaitingMap(
        client: client, opening: opening, opened: opened, shardsNeeded: needed,
        deadline: edge.now + Self.longestWaitForMap))
    scheduleTimer()
    return true
  }

  func continueAwaitingMap() {
    for waiting in exchange(&awaitingMap, with: []) {
      guard let client = edge.client(waiting.client), client.isMQTT, edge.now < waiting.deadline else {
        closeUnusedSession(waiting.opening, waiting.opened)
        handleOpenResult(waiting.client, waiting.opening, .failure(.electing))
        continue
      }
      // Another connection may have had the session meanwhile. If none has, the repeated opening changes nothing.
      if waiting.shardsNeeded <= edge.shardMap.count {
        open(waiting.opening, client)
      } else {
        awaitingMap.append(waiting)
      }
    }
  }
}
