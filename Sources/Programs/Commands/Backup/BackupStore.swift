import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import Linux
import Restore
import Terminal

/// Where the files of one backup are stored: a folder or an S3-compatible bucket.
protocol BackupStore {
  /// Returns nil if the file does not exist.
  func read(_ name: String) throws(BackupError) -> Bytes?
  /// Writes a file atomically: afterwards it is either complete and durable, or does not exist.
  func write(_ name: String, _ content: Bytes, checksum: String) throws(BackupError)
  /// Like `write`, but returns false and changes nothing if the file exists with another content.
  func create(_ name: String, _ content: Bytes) throws(BackupError) -> Bool
  func remove(_ name: String) throws(BackupError)
  /// The files whose names begin with `prefix` and lie between the two bounds, ordered by name.
  func list(_ prefix: String, after: String, before: String?) throws(BackupError) -> [StoredFile]
  /// Makes this process the only writer until it ends, if the store can do that. It can be called more than once, such
  /// as after the place was unmounted and mounted.
  func lock() throws(BackupError) -> LogArchiver.Lock
  /// Whether `create` is safe beside another writer. The file must exist with this content.
  func refusesOverwriting(_ name: String, _ content: Bytes) throws(BackupError) -> Bool
}

struct StoredFile {
  let name: String
  let size: Int
}

extension BackupStore {
  /// Throws a `RestoreError` if the part is missing or damaged, and a `BackupError` if the store fails.
  func read(_ part: BackupManifest.Part) throws -> Bytes {
    guard let bytes = try read(part.name) else {
      throw RestoreError("the backup is incomplete: the file '\(part.name)' is missing")
    }
    guard BackupManifest.checksum(of: bytes) == part.checksum else {
      throw RestoreError("the file '\(part.name)' is damaged")
    }
    return bytes
  }
}

/// What `tidings backup` and `tidings restore` have in common.
enum BackupOptions {
  /// A part ends with a page, which can be one record of the largest size.
  static let maximumFileBytes = RecordView.maximumLength + (32 << 20)

  static let options = [
    OptionDescription(
      "s3-endpoint", "URL", default: "AWS_ENDPOINT_URL, else Amazon S3", "the address of an S3-compatible store"),
    OptionDescription(
      "timeout", "DURATION", default: "60s", "give up when one request has not succeeded for this long"),
  ]

  static let note =
    "PLACE is a folder, or s3://BUCKET/PATH. S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or an IAM role of the pod, the "
    + "container or the machine. AWS_REGION and AWS_CA_BUNDLE are used if they are set."

  static func timeout(_ arguments: Arguments) throws(UsageError) -> TimeSpan {
    try arguments.duration("timeout", in: TimeSpan.seconds(1)...TimeSpan.seconds(3600)) ?? .seconds(60)
  }

  static func client(of node: NodeConnection, timeout: TimeSpan) -> HTTPClient {
    HTTPClient(
      server: node.server, credentials: node.credentials, timeout: min(timeout, HTTPClient.defaultTimeout),
      maximumResponse: maximumFileBytes)
  }

  struct UsedPlace: Error, CustomStringConvertible {
    let description: String
  }

  /// Throws `UsedPlace` if the place has a plain backup or the data of a node.
  static func requireUnused(_ store: any BackupStore, named place: String) throws {
    guard try store.read(BackupManifest.name) == nil else {
      throw UsedPlace(description: "\(place) has a backup already; choose another place")
    }
    guard try DataDirectory.stateNames.allSatisfy({ try store.read($0) == nil }) else {
      throw UsedPlace(description: "\(place) is a data directory; choose another place")
    }
  }

  static func store(_ arguments: Arguments, isContinuous: Bool = false) throws -> any BackupStore {
    guard let place = arguments.operands.first, !place.isEmpty else {
      throw UsageError("PLACE is missing", hint: "name a folder, or s3://BUCKET/PATH")
    }
    if place.hasPrefix("s3://") {
      return try ObjectStore(place, endpoint: arguments.text("s3-endpoint"), timeout: try timeout(arguments))
    }
    guard place.firstRange(of: "://") == nil, arguments.text("s3-endpoint") == nil else {
      throw UsageError(
        "'\(place)' is not the address of a bucket",
        hint: "write s3://BUCKET/PATH, and give the store's URL with --s3-endpoint")
    }
    return FolderStore(path: place, isContinuous: isContinuous)
  }
}

/// Retries `body` after transient errors, until it has been failing for `timeout`.
func retrying<Value>(for timeout: TimeSpan, _ body: () throws -> Value) throws -> Value {
  var backoff = Backoff()
  var generator = SystemRandomNumberGenerator()
  let deadline = ClientClock.now + timeout
  var shown: ClientError?
  while true {
    do {
      return try body()
    } catch let error as ClientError where error.isTransient && ClientClock.now < deadline {
      if error != shown { Console.printNotice("tidings: \(error); retrying for up to \(timeout.text)") }
      shown = error
      ClientClock.wait(min(backoff.nextDelay(using: &generator), deadline - ClientClock.now))
    }
  }
}

/// A backup in a folder. Only its owner can read it, because it has the messages of all users.
final class FolderStore: BackupStore {
  private let path: String
  /// Whether only a folder with the marker of a continuous backup is written to.
  private let isContinuous: Bool
  private var lockFile: Int32?
  private var hasCreated = false

  init(path: String, isContinuous: Bool) { (self.path, self.isContinuous) = (path, isContinuous) }

  func read(_ name: String) throws(BackupError) -> Bytes? {
    if access("\(path)/\(name)", F_OK) != 0, errno == ENOENT { return nil }
    do throws(FileReadError) {
      return try FileReader.read("\(path)/\(name)", atMost: BackupOptions.maximumFileBytes)
    } catch { throw BackupError("\(path)/\(name) cannot be read: \(error.reason)") }
  }

  func write(_ name: String, _ content: Bytes, checksum: String) throws(BackupError) {
    if isContinuous, name != ContinuousBackup.markerName {
      let marker = "\(path)/\(ContinuousBackup.markerName)"
      guard access(marker, F_OK) == 0 || errno != ENOENT else { throw ContinuousBackup.vanishing(of: path) }
    } else if !hasCreated {
      // A folder that vanishes later has taken the earlier files with it.
      try Folder.create(path)
      hasCreated = true
    }
    let file = "\(path)/\(name)"
    let temporary = "\(path)/\(name).\(getpid()).new"
    let descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw Folder.failure(file, "written") }
    defer { close(descriptor) }
    guard content.withUnsafeBytes({ Console.write($0, to: descriptor) }), fsync(descriptor) == 0,
      rename(temporary, file) == 0
    else {
      let failure = Folder.failure(file, "written")
      unlink(temporary)
      throw failure
    }
    try Folder.sync(path)
  }

  /// The lock keeps other writers away between the two steps. Not every file system has links, which would need none.
  func create(_ name: String, _ content: Bytes) throws(BackupError) -> Bool {
    guard access("\(path)/\(name)", F_OK) != 0 else { return try read(name) == content }
    try write(name, content, checksum: "")
    return true
  }

  func remove(_ name: String) throws(BackupError) { try Folder.remove("\(path)/\(name)") }

  func list(_ prefix: String, after: String, before: String?) throws(BackupError) -> [StoredFile] {
    var files: [StoredFile] = []
    for name in try Folder.list(
      path, where: { name in name.hasPrefix(prefix) && name > after && before.map { name < $0 } != false }) ?? []
    {
      var status = stat()
      if stat("\(path)/\(name)", &status) == 0 {
        files.append(StoredFile(name: name, size: Int(status.st_size)))
      } else if errno != ENOENT {
        throw Folder.failure("\(path)/\(name)", "read")
      }
    }
    return files
  }

  /// Only the process with the lock creates files.
  func refusesOverwriting(_ name: String, _ content: Bytes) -> Bool { true }

  /// Also removes the temporary files that a killed writer has left.
  func lock() throws(BackupError) -> LogArchiver.Lock {
    if let lockFile {
      var (held, found) = (stat(), stat())
      let isFound = fstat(lockFile, &held) == 0 && stat("\(path)/lock", &found) == 0
      if isFound, (held.st_dev, held.st_ino) == (found.st_dev, found.st_ino) { return .own }
      close(lockFile)
      self.lockFile = nil
    }
    try Folder.create(path)
    let descriptor = open("\(path)/lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw Folder.failure("\(path)/lock", "created") }
    // The descriptor stays open, because closing it would unlock.
    guard lockf(descriptor, F_TLOCK, 0) == 0 else {
      defer { close(descriptor) }
      guard errno == EACCES || errno == EAGAIN else { throw Folder.failure("\(path)/lock", "locked") }
      return .foreign
    }
    lockFile = descriptor
    let own = [
      LogFile.prefix, BaseName.partPrefix, BaseName.manifestPrefix, ContinuousBackup.markerName, PlaceOwner.fileName,
      LifeWatch.fileName,
    ]
    for name in try Folder.list(path, where: { $0.hasSuffix(".new") && own.contains(where: $0.hasPrefix) }) ?? [] {
      try remove(name)
    }
    return .own
  }
}

/// Operations on folders.
enum Folder {
  /// The error of the last system call.
  static func failure(_ path: String, _ verb: String) -> BackupError {
    let number = errno
    return BackupError("\(path) cannot be \(verb): \(String(cString: strerror(number)))")
  }

  /// Creates the folder and its parents, durably, if they do not exist.
  static func create(_ path: String) throws(BackupError) {
    var parent = path.hasPrefix("/") ? "/" : "./"
    for name in path.split(separator: "/") {
      let folder = parent + name
      if access(folder, F_OK) != 0 {
        guard mkdir(folder, 0o700) == 0 || errno == EEXIST else { throw failure(path, "created") }
        try sync(parent)
      }
      parent = folder + "/"
    }
  }

  static func sync(_ path: String) throws(BackupError) {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw failure(path, "opened") }
    defer { close(descriptor) }
    guard fsync(descriptor) == 0 else { throw failure(path, "written") }
  }

  /// Returns nil if the folder does not exist.
  static func list(_ path: String, where isWanted: (String) -> Bool = { _ in true }) throws(BackupError) -> [String]? {
    guard let folder = opendir(path) else {
      guard errno == ENOENT else { throw failure(path, "read") }
      return nil
    }
    defer { closedir(folder) }
    var names: [String] = []
    while let entry = readdir(folder) {
      // An entry can be shorter than its type, so the name must not be copied as a whole.
      let start = UnsafeRawPointer(entry) + (MemoryLayout<dirent>.offset(of: \dirent.d_name) ?? 0)
      names.append(String(cString: start.assumingMemoryBound(to: CChar.self)))
    }
    return names.filter { $0 != "." && $0 != ".." && isWanted($0) }.sorted()
  }

  /// Removes a file, or a folder with its content.
  static func remove(_ path: String) throws(BackupError) {
    if unlink(path) == 0 || errno == ENOENT { return }
    guard errno == EISDIR else { throw failure(path, "removed") }
    for name in try list(path) ?? [] { try remove("\(path)/\(name)") }
    guard rmdir(path) == 0 else { throw failure(path, "removed") }
  }
}
