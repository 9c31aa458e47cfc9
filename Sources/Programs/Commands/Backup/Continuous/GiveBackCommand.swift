import Configuration
import Core
import JSON
import Restore
import Terminal

/// `tidings backup --give-back`: undoes a takeover. It changes only the file `owner`, and needs no cluster, because that
/// may be lost by now.
enum GiveBackCommand {
  static func run(_ arguments: Arguments, to text: String) throws -> Int32 {
    let store = try BackupOptions.store(arguments, isContinuous: true)
    let place = arguments.operands[0]
    guard try store.read(ContinuousBackup.markerName) != nil else {
      throw BackupError("\(place) has no continuous backup; check the path")
    }
    let bases = try store.bases()
    let present: PlaceOwner?
    do {
      present =
        try store.read(PlaceOwner.fileName).map(PlaceOwner.init(decoding:)) ?? PlaceOwner(of: bases, newest: nil)
    } catch is PlaceRefusal {
      throw BackupError("the file '\(PlaceOwner.fileName)' in \(place) is damaged; delete it, and try again")
    }
    guard let present, let owner = ClusterID(text).flatMap(present.givenBack) else {
      let known = Set(bases.map(\.cluster.description)).sorted().joined(separator: ", ")
      throw BackupError(
        "'\(text)' is not the ID of a cluster that has owned \(place); "
          + (known.isEmpty ? "the place has no base" : "the place has bases of \(known)"))
    }
    let record = owner.encoded
    try store.write(PlaceOwner.fileName, record, checksum: BackupManifest.checksum(of: record))
    if !bases.contains(where: { $0.cluster == owner.cluster }) {
      Console.show(
        warning: "\(place) has no base of the cluster \(owner.cluster)",
        hint: "until its backup has written one, a restore returns another cluster")
    }
    return Output.done(
      "\(place) belongs to the cluster \(owner.cluster) again; start its continuous backup, unless a service restarts it",
      arguments
    ) { $0.member("cluster", owner.cluster.description) }
  }
}
