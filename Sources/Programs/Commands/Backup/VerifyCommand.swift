import Configuration
import Core
import JSON
import Restore
import Terminal

/// `tidings backup --verify`: reads and checks all that a restore would read, and says which moments it could restore.
enum VerifyCommand {
  /// The exit code for a continuous backup whose files are intact, but that nothing writes to.
  private static let stopped: Int32 = 3

  static func run(_ arguments: Arguments) throws -> Int32 {
    let store = try BackupOptions.store(arguments)
    let place = arguments.operands[0]
    var periods: [(from: String, to: String)] = []
    var defects: [String] = []
    var isRunning: Bool?
    if let history = try BackupHistory(arguments, in: store) {
      let found = try history.verify()
      periods = found.periods.map { ($0.lowerBound.timestamp, $0.upperBound.timestamp) }
      defects = found.defects
      if defects.isEmpty { isRunning = try store.hasLivingOwner() }
    } else {
      do {
        let source = try RestoreCommand.backup(in: store, named: place)
        for shard in source.shards { try shard.readAll() }
        periods = [(source.time, source.time)]
      } catch let defect as RestoreError { defects = ["\(defect)"] }
    }
    for defect in defects { Console.show(problem: defect, hint: "") }
    if isRunning == false {
      Console.show(
        warning: "the backup in \(place) has stopped: it has shown no sign of life for \(LifeWatch.duration.text)",
        hint: "check that its command is running, and can reach the cluster and the store")
    }
    let lines = periods.map {
      $0.from == $0.to ? "a restore is possible as of \($0.to)" : "a restore is possible from \($0.from) to \($0.to)"
    }
    Output.result((lines.isEmpty ? ["no restore is possible"] : lines).map { "\(place): \($0)\n" }.joined(), arguments)
    { json in
      json.array("periods") { json in
        for period in periods {
          json.object { json in
            json.member("from", period.from)
            json.member("to", period.to)
          }
        }
      }
      json.array("problems", of: defects)
      if let isRunning { json.member("running", isRunning) }
    }
    guard defects.isEmpty else { return ExitCode.failed }
    return isRunning == false ? stopped : ExitCode.ok
  }
}
