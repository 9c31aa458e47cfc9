internal import Core
internal import Disks
internal import WAL
internal import Journal
internal import Logging

/// The log messages about the files that all shards of a broker share.
extension Log {
  func logRepairedState(_ problem: String) {
    warning(
      "state",
      "The node has rewritten its state files, because \(problem). Nothing is lost. This is normal after a crash; otherwise check the disk."
    )
  }

  func logFailedCheck(_ cause: DataDirectoryError) {
    warning(
      "state-check",
      "The node cannot check its data directory, so its next start may fail; retrying. Check the disk and the permissions.",
      ["error": LogValue("\(cause)")])
  }

  func logDamage(in replay: WALReplayResult) {
    for each in replay.damaged {
      let shards = each.shards.map { "\($0)" }.joined(separator: " ")
      error(
        "write-ahead-log",
        "\(each.name) is damaged, so these shards may lack their newest messages. In a cluster, this broker copies them from the others."
          + " Without other replicas, they can be read but refuse publishes: see 'Damage' in docs/operate/operations.md.",
        [
          "damage": LogValue("\(each.damage)"), "shards": LogValue(shards),
          "kept-as": LogValue(each.quarantinedAs ?? "nothing"),
        ])
    }
  }

  func logEvent(_ event: WriterEvent) {
    switch event {
    case .logFailed(let cause):
      error(
        "write-ahead-log",
        "The write-ahead log cannot be used, so each shard syncs its own files until it can. Publishing is slower, but no data is lost.",
        ["error": LogValue(cause)])
    case .logRestarted: info("write-ahead-log", "The write-ahead log is in use again.")
    case .logReplayed(let replay): logDamage(in: replay)
    case .shortage(let cause):
      warning(
        "shortage",
        "Disk writes are paused, because the node cannot open a file; retrying. No data is lost. Raise the limit of open files.",
        ["error": LogValue(cause)])
    }
  }
}
