internal import Core
internal import Journal

/// The file `init` in a data directory, with which `tidings init` allows the node to create a new cluster.
///
/// It is a file of its own, and no part of `NodeState`, because the command also works while the broker runs and has
/// locked the state. It needs no token: without a cluster, nobody could tell which tokens are revoked.
public struct InitRequest {
  public enum State: Equatable, Sendable {
    /// Nobody has asked, or the node belongs to a cluster now.
    case absent
    /// The file is empty.
    case waiting
    /// The broker has written into the file why it creates no cluster.
    case refused(String)
  }

  public static let fileName = "init"
  private static let maximumBytes = 1024

  private let path: String
  private let files: any FileSystem

  public init(at path: String, in files: any FileSystem) {
    self.path = path
    self.files = files
  }

  public func read() throws(DataDirectoryError) -> State {
    let content: Bytes?
    do throws(DiskError) {
      content = try DirectoryHandle(path: path, in: files).contents(of: Self.fileName, atMost: Self.maximumBytes)
    } catch {
      guard error.kind == .missing else { throw .unusable(path, error) }
      return .absent
    }
    guard let content else { return .absent }
    return content.isEmpty ? .waiting : .refused(content.text)
  }

  /// Also creates the directory. The change is durable on return.
  public func write(_ state: State) throws(DataDirectoryError) {
    try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in
      try DirectoryHandle.create(path, in: files)
      let root = try DirectoryHandle(path: path, in: files)
      switch state {
      case .waiting: try root.replace([Self.fileName], with: [Bytes()])
      case .refused(let reason): try root.replace([Self.fileName], with: [Bytes(reason)])
      case .absent:
        guard try root.openIfPresent(Self.fileName, .read) != nil else { return }
        try root.entries.remove(Self.fileName)
        try root.entries.sync()
      }
    }
  }
}
