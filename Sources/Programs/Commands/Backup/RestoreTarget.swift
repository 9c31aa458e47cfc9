import Disks
import Glibc
import Linux
import Terminal

/// The directory that a restore fills, locked. Its files stay as they are until the new ones are complete.
///
/// It can be a mount point, which cannot be replaced by renaming. So the new files are built in a folder within it.
final class RestoreTarget {
  /// Gets the files of a surviving broker whose own directory is the target.
  static let keptName = DataDirectory.keptName
  private static let unfinishedName = DataDirectory.unfinishedName
  /// The user that the packages create.
  private static let serviceUser = "tidings"
  private static let stayingNames = ["lost+found", DataDirectory.lockName, InitRequest.fileName, unfinishedName]

  let path: String
  var unfinished: String { "\(path)/\(Self.unfinishedName)" }
  private let isSource: Bool
  /// What the directory had before. Nil if it did not exist.
  private let content: [String]?
  private let lock: AnyObject?
  private var isFinishing = false

  /// `isSource` says that the restore reads this directory too, and so has locked it already.
  init(_ path: String, isSource: Bool) throws {
    (self.path, self.isSource) = (path, isSource)
    content = try Folder.list(path)
    // Check before creating the lock file too, so that a directory with other data stays unchanged.
    try Self.requireUsable(path, isSource: isSource)
    try Folder.create(path)
    lock = isSource ? nil : try Self.lock(path)
    try Self.requireUsable(path, isSource: isSource)
    // First, so that the broker does not create an empty cluster after a restore that fails.
    try InitRequest(at: path, in: LinuxFiles()).write(.absent)
    // What an interrupted restore has left.
    try Folder.remove(unfinished)
    try Folder.create(unfinished)
  }

  private static func requireUsable(_ path: String, isSource: Bool) throws {
    let names = try Folder.list(path) { !stayingNames.contains($0) } ?? []
    guard !isSource else {
      guard names.contains(keptName) else { return }
      throw BackupError("\(path)/\(keptName) has the files from before an earlier restore; move or delete it first")
    }
    guard SurvivingDirectories.isDataDirectory(path) else {
      guard let name = names.first else { return }
      throw BackupError("\(path) is not empty, it holds '\(name)'; choose an empty or a new directory")
    }
    guard let cluster = try DataDirectory.storedState(at: path, in: LinuxFiles())?.cluster else { return }
    throw BackupError(
      "\(path) is not empty, it has data of the cluster \(cluster); choose another directory, or empty this one if you "
        + "no longer need that data. To make a new cluster from it, run 'tidings restore --data NEW --replace \(path)'")
  }

  private static func lock(_ path: String) throws -> AnyObject {
    do throws(DataDirectoryError) {
      return try DataDirectory.lock(at: path, in: LinuxFiles(), holder: "tidings restore, process \(getpid())")
    } catch {
      guard case .inUse = error else { throw error }
      throw BackupError("\(error); stop that process first")
    }
  }

  /// Puts the new files in the place of the old ones. No node starts with a directory that has files but no state, so
  /// the old state goes first, and the new one comes last.
  func finish() throws(BackupError) {
    let states = DataDirectory.stateNames
    func names(in folder: String) throws(BackupError) -> (states: [String], others: [String]) {
      let all = try Folder.list(folder) { !Self.stayingNames.contains($0) } ?? []
      return (all.filter(states.contains), all.filter { !states.contains($0) })
    }
    let (old, new) = (try names(in: path), try names(in: unfinished))
    handOver(unfinished)
    isFinishing = true
    if isSource {
      let kept = "\(path)/\(Self.keptName)"
      try Folder.create(kept)
      handOver(kept)
      for name in old.states + old.others { try move(name, from: path, to: kept) }
      Console.printNotice("\(kept) has the broker's old files; delete it when you have checked the new cluster")
    } else {
      for name in old.states { try Folder.remove("\(path)/\(name)") }
    }
    for name in new.others + new.states { try move(name, from: unfinished, to: path) }
    try Folder.remove(unfinished)
  }

  /// If root restores into the directory of the node's user, that user must get the new files.
  private func handOver(_ folder: String) {
    var target = stat()
    guard geteuid() == 0, stat(path, &target) == 0 else { return }
    let (user, group) = (target.st_uid, target.st_gid)
    guard user != 0 else {
      guard folder == unfinished, getpwnam(Self.serviceUser) != nil else { return }
      return Console.show(
        warning: "only root can read \(path)",
        hint: "for a node that runs as the user \(Self.serviceUser), run 'chown -R \(Self.serviceUser): \(path)'")
    }
    // A folder comes after its content, so that the user cannot replace anything in it with a link meanwhile.
    func change(_ name: String) throws(BackupError) {
      var file = stat()
      guard lstat(name, &file) == 0 else { throw Folder.failure(name, "read") }
      if file.st_mode & S_IFMT == S_IFDIR {
        for child in try Folder.list(name) ?? [] { try change("\(name)/\(child)") }
      }
      guard lchown(name, user, group) == 0 else { throw Folder.failure(name, "given to the user \(user)") }
    }
    do throws(BackupError) {
      try change(folder)
      try change("\(path)/\(DataDirectory.lockName)")
    } catch { Console.show(warning: "\(error)", hint: "before you start the node, run 'chown -R \(user) \(path)'") }
  }

  private func move(_ name: String, from source: String, to target: String) throws(BackupError) {
    guard rename("\(source)/\(name)", "\(target)/\(name)") == 0 else {
      throw Folder.failure("\(target)/\(name)", "created")
    }
    try Folder.sync(target)
  }

  /// Undoes a restore that has failed before `finish`.
  func removeUnfinished() {
    guard !isFinishing else { return }
    do throws(BackupError) { try Folder.remove(unfinished) } catch { Console.show(warning: "\(error)", hint: "") }
    if content?.contains(DataDirectory.lockName) != true { unlink("\(path)/\(DataDirectory.lockName)") }
    if content == nil { rmdir(path) }
  }
}
