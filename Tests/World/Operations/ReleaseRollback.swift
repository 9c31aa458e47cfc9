internal import Core
internal import GroupLogs
internal import Journal
internal import Replica

/// Starts an older release on files that a newer one has written, as after an upgrade that an operator wants to undo. The older release
/// must refuse to start and change nothing, so that the newer one can be started again.
extension SimulatedCluster {
  /// The files that the newer release writes in a new format.
  private enum NewFormat: CaseIterable {
    case groupLogs, marks, hardStates, snapshots

    func covers(_ name: JournalFileName) -> Bool {
      switch (self, name) {
      case (.marks, .mark), (.hardStates, .hardState), (.snapshots, .snapshot): true
      default: false
      }
    }
  }

  /// Does this before one of eight starts.
  func tryOlderRelease(on broker: SimulatedBroker) throws(CheckError) {
    guard plan.hasOperator, simulatedOperator.random.below(8) == 0 else { return }
    let format = NewFormat.allCases[simulatedOperator.random.below(NewFormat.allCases.count)]
    let disk = broker.disk.copy()
    var newer: [ShardID] = []
    var isNewerLog = false
    if format == .groupLogs {
      disk.logFiles.rewrite { _, content in if raiseGroupLogVersion(&content) { isNewerLog = true } }
    } else {
      for shard in disk.shardFiles.indices {
        var isChanged = false
        disk.shardFiles[shard].rewrite { name, content in if format.covers(name), raiseJournalVersion(&content) { isChanged = true } }
        if isChanged { newer.append(ShardID(shard)) }
      }
    }
    guard isNewerLog || !newer.isEmpty else { return }
    log("an older release starts on the files of broker \(broker.index), and does not know the format of its \(format)")
    simulatedOperator.rollbacks += 1
    let before = disk.copy()
    if isNewerLog {
      try expectRefusal("the group log of broker \(broker.index)") { () throws(GroupLogError) in
        _ = try GroupLogReplay.run(disk)
      } isRefusal: {
        if case .newer = $0 { true } else { false }
      }
    }
    for shard in newer {
      try expectRefusal("shard \(shard) of broker \(broker.index)") { () throws(ReplicaOpenError) in
        var directory = SimulatedDirectory(disk: disk, shard: shard.index)
        var output = ReplicaOutput()
        let settings = journalSettings(isCreated: broker.replicas[shard.index].isCreated)
        _ = try ShardReplica.open(
          replicaSettings(broker, shard.index), journal: settings, disk: &directory, seed: 1, at: broker.monotonicTime(now), into: &output)
      } isRefusal: {
        if case .disk(let error) = $0 { error.kind == .newerRelease } else { false }
      }
    }
    guard disk.hasSameFiles(as: before) else { throw CheckError("an older release changed the newer files of broker \(broker.index)") }
  }

  private func expectRefusal<E: Error>(_ what: String, _ start: () throws(E) -> Void, isRefusal: (E) -> Bool) throws(CheckError) {
    do throws(E) { try start() } catch {
      guard isRefusal(error) else {
        throw CheckError("an older release refused \(what), but did not report that a newer release has written it: \(error)")
      }
      return
    }
    throw CheckError("an older release opened \(what), although a newer release has written it")
  }

  /// Raises the version in both copies of the header of a group log, or of its mark, and corrects the checksum.
  private func raiseGroupLogVersion(_ content: inout [UInt8]) -> Bool {
    var isChanged = false
    for start in [0, 4096] where content.count >= start + 512 && content[start..<start + 4].elementsEqual("TIDE".utf8) {
      let sum = content.withUnsafeBytes { CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[start + 12..<start + 512])) }
      guard content.withUnsafeBytes({ $0.loadUnaligned(fromByteOffset: start + 8, as: UInt32.self) }) == sum.littleEndian else { continue }
      content[start + 12] += 1
      let new = content.withUnsafeBytes { CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[start + 12..<start + 512])) }
      content.withUnsafeMutableBytes { $0.storeBytes(of: new.littleEndian, toByteOffset: start + 8, as: UInt32.self) }
      isChanged = true
    }
    return isChanged
  }

  /// Sets version 2, which is written as four equal bytes. The mark of a shard has two slots.
  private func raiseJournalVersion(_ content: inout [UInt8]) -> Bool {
    var isChanged = false
    for start in [0, 4096] where content.count >= start + 16 && content[start..<start + 4].elementsEqual("TIDE".utf8) {
      for position in start + 8..<start + 12 { content[position] = 2 }
      isChanged = true
      if start == 0, !content.starts(with: "TIDEMARK".utf8) { break }
    }
    return isChanged
  }
}
