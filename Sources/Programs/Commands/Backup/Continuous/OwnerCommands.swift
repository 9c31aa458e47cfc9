import OutgoingHTTP
import Configuration
import Core
import JSON
import Restore
import ShardAPI
import Terminal

/// The commands that change who owns a place. They write only the file `owner`, and the backup's service does the rest.
enum OwnerCommands {
  /// `tidings backup --force`: gives the place to a successor, although the owner was found running.
  static func takeOver(_ arguments: Arguments) throws -> Int32 {
    let store = try BackupOptions.store(arguments, isContinuous: true)
    let place = arguments.operands[0]
    guard let present = try presentOwner(of: store, named: place) else {
      throw BackupError("\(place) belongs to no cluster yet; start its continuous backup without --force")
    }
    let client = try NodeConnection.client(arguments)
    let cluster = try client.backupLogs(after: ["0:end"])
    let owner: PlaceOwner
    do throws(PlaceRefusal) { owner = try present.admit(cluster) } catch {
      throw BackupError(error.explanation(in: place, server: "\(client.server)"))
    }
    return try write(owner, to: store, arguments)
  }

  /// `tidings backup --give-back`: undoes a takeover. It needs no cluster, because that may be lost by now.
  static func giveBack(_ arguments: Arguments, to text: String) throws -> Int32 {
    let store = try BackupOptions.store(arguments, isContinuous: true)
    let place = arguments.operands[0]
    let present = try presentOwner(of: store, named: place)
    let bases = try store.bases()
    guard let present, let owner = ClusterID(text).flatMap(present.givenBack) else {
      let known = Set(bases.map(\.cluster.description)).sorted().joined(separator: ", ")
      throw BackupError(
        "'\(text)' is not the ID of a cluster that has owned \(place); "
          + (known.isEmpty ? "the place has no base" : "the place has bases of \(known)"))
    }
    if !bases.contains(where: { $0.cluster == owner.cluster }) {
      Console.show(
        warning: "\(place) has no base of the cluster \(owner.cluster)",
        hint: "until its backup has written one, a restore returns another cluster")
    }
    return try write(owner, to: store, arguments)
  }

  private static func presentOwner(of store: any BackupStore, named place: String) throws -> PlaceOwner? {
    guard try store.read(ContinuousBackup.markerName) != nil else {
      throw BackupError("\(place) has no continuous backup; check the path")
    }
    guard let record = try store.read(PlaceOwner.fileName) else {
      return PlaceOwner(of: try store.bases(), newest: nil)
    }
    guard let owner = try? PlaceOwner(decoding: record) else {
      throw BackupError("the file '\(PlaceOwner.fileName)' in \(place) is damaged; delete it, and try again")
    }
    return owner
  }

  private static func write(_ owner: PlaceOwner, to store: any BackupStore, _ arguments: Arguments) throws -> Int32 {
    let record = owner.encoded
    try store.write(PlaceOwner.fileName, record, checksum: BackupManifest.checksum(of: record))
    return Output.done(
      "\(arguments.operands[0]) now belongs to the cluster \(owner.cluster); start its continuous backup, unless a service restarts it",
      arguments
    ) { $0.member("cluster", owner.cluster.description) }
  }
}
