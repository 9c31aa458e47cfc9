public import Core
internal import FeatureKit
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// Regular work: snapshots, retention, the removal of topics, and the shutdown.
extension ShardReplica {
  func runMaintenance(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    if needsHardStateSave, failure == nil, repair == nil {
      needsHardStateSave = false
      log.saveHardState(group.hardState, into: &output.disk)
    }
    saveDivergence(into: &output)
    // A log that cannot grow needs its maintenance most, but a shutdown must not wait for it.
    let isWritable = log.admission == .accepting || (log.admission == .full && !isClosing)
    guard failure == nil, repair == nil, installing == nil, isWritable, !isBackfilling else {
      if isClosing { finishClosing(into: &output) }
      return
    }
    if mayBeginSnapshot, snapshots.isDue(settings, at: now) || (wantsSnapshot && snapshots.canBegin) { beginSnapshot(at: now) }
    snapshots.advance(by: isClosing ? .max : settings.snapshotBytesPerTick)
    if let snapshot = snapshots.removeFinished(durable: log.durable) { log.writeSnapshot(snapshot, into: &output.disk) }
    if diskSpace.level != .ample { removeFallbackSnapshot(into: &output) }
    if !isClosing { maintainErasure(into: &output) }
    if mayTrim, now - lastTrimAt >= settings.trimEvery, !isClosing {
      lastTrimAt = now
      // Entries that no snapshot contains are needed at the next start.
      log.trim(at: wall, settings.retention, keepFrom: snapshots.lastOffset.next, into: &output.disk)
      if beforeFirst > group.base.offset { group.compacted(upTo: beforeFirst) }
      if diskSpace.level != .ample, log.trimAwaitsSnapshot(at: wall, settings.retention) { wantsSnapshot = true }
      if isServing, log.admission == .accepting {
        allowErasing(wall: wall, into: &output)
        purgeExpiredStreams(wall: wall, into: &output)
        deleteExpiredTopics(wall: wall, into: &output)
        forgetTopics(wall: wall, into: &output)
        appendNothingIfIdle(wall: wall, into: &output)
        featureHost.announce(.maintenance)
      }
    }
    if isClosing { continueClosing(at: now, into: &output) }
  }

  public var isEncodingSnapshot: Bool { snapshots.isEncoding }

  /// Encodes about this many bytes of the snapshot between two ticks. When it is complete, the next tick writes it.
  public func continueSnapshot(by bytes: Int) { snapshots.advance(by: bytes) }

  private func beginSnapshot(at now: Instant) {
    wantsSnapshot = false
    snapshots.begin(state, group.logMetadata(at: state.applied), at: now)
  }

  /// The minimum time between two passes over the topics for expired current values.
  private static var expiryInterval: TimeSpan { .seconds(5) }

  /// Removes expired current values, and topics without messages, through the log, so that all replicas remove the same ones.
  private func forgetTopics(wall: WallTime, into output: inout ReplicaOutput) {
    guard commandBatch.isEmpty, appendRefusal == nil, state.topics.count > 0 else { return }
    if !state.isForgetting {
      // If retention has deleted only maintenance entries since the newest message, another pass would find nothing, and its entry would cause the
      // next pass.
      let wasTrimmed = queue.isEmpty && log.first > max(sweptBefore, Offset(1)) && sweptBefore <= newestMessage
      if wasTrimmed {
        sweptBefore = log.first
      } else {
        guard clock - sweptAt >= ShardReplica.expiryInterval, state.findsExpiredValue(at: wall) else { return }
      }
      sweptAt = clock
    }
    commandBatch.add(.forgetTopics(before: sweptBefore))
    appendCommands(wall: wall, into: &output)
  }

  /// Appends an empty entry to an idle shard, once per retention time. The last messages are after the older of the two snapshots and would never
  /// expire. The empty entry makes the next snapshot possible.
  private func appendNothingIfIdle(wall: WallTime, into output: inout ReplicaOutput) {
    guard queue.isEmpty, snapshots.isIdle, snapshots.entriesSince == 0, committed > .zero else { return }
    guard log.first <= snapshots.lastOffset, snapshots.olderOffset < snapshots.lastOffset else { return }
    guard wall.milliseconds - state.time.milliseconds >= settings.retention.ageMilliseconds else { return }
    appendNonMessage(.noOp, body: ByteBuffer(), [], wall: wall, into: &output)
  }

  /// Starts the orderly shutdown. The replica accepts no more requests, waits for everything that was appended, and writes a last snapshot. Keep
  /// calling `tick`. The fact `closed` reports the end.
  public func close(at now: Instant, wall: WallTime, into output: inout ReplicaOutput) {
    guard !isClosing else { return }
    endTurn(at: now, wall: wall, into: &output)
    isClosing = true
    runMaintenance(at: now, wall: shardTime(of: wall), into: &output)
    processEvents(into: &output)
  }

  private func continueClosing(at now: Instant, into output: inout ReplicaOutput) {
    // Without the other replicas, the outcome of the waiting requests may never be known.
    guard queue.isEmpty || !isOnlyReplica, log.durable == lastAppended, snapshots.isIdle, !hasClosed else { return }
    if committed > snapshots.lastOffset, snapshots.entriesSince > 0 {
      beginSnapshot(at: now)
      snapshots.advance(by: .max)
      if let snapshot = snapshots.removeFinished(durable: log.durable) { log.writeSnapshot(snapshot, into: &output.disk) }
      return
    }
    // Passes a later time, so that the journal writes down how far it is durable, as it does when it is idle.
    log.tick(at: now + .seconds(60), into: &output.disk)
    finishClosing(into: &output)
  }

  private func finishClosing(into output: inout ReplicaOutput) {
    guard !hasClosed else { return }
    hasClosed = true
    output.facts.append(.closed)
  }
}
