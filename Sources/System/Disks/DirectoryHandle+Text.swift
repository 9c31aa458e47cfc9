internal import Core
internal import Glibc
internal import Journal

/// Creation of directories, and access to small text files, for the start of a node.
extension DirectoryHandle {
  /// Creates the directory and all missing parents. Each is durable in its parent.
  static func create(_ path: String) throws(DiskError) {
    guard mkdir(path, 0o755) != 0 else { return try syncParent(of: path) }
    switch errno {
    case EEXIST: return
    case ENOENT:
      guard let parent = parent(of: path) else { throw DiskError(errno: ENOENT, "make") }
      try create(parent)
      guard mkdir(path, 0o755) == 0 || errno == EEXIST else { throw DiskError(errno: errno, "make") }
      try syncParent(of: path)
    default: throw DiskError(errno: errno, "make")
    }
  }

  private static func syncParent(of path: String) throws(DiskError) {
    try DirectoryHandle(path: parent(of: path) ?? ".").sync()
  }

  private static func parent(of path: String) -> String? {
    var trimmed = path[...]
    while trimmed.count > 1, trimmed.hasSuffix("/") { trimmed.removeLast() }
    guard let slash = trimmed.lastIndex(of: "/") else { return nil }
    return slash == trimmed.startIndex ? "/" : String(trimmed[..<slash])
  }

  /// The content of a small text file; nil if the file does not exist.
  func text(of name: String) throws(DiskError) -> String? {
    let file: Int32
    do throws(DiskError) {
      file = try open(name, O_RDONLY)
    } catch {
      if error.kind == .missing { return nil }
      throw error
    }
    defer { close(file) }
    return try withUnsafeTemporaryAllocation(byteCount: Self.maximumTextBytes, alignment: 1) { space throws(DiskError) in
      guard let start = space.baseAddress else { return "" }
      let got = try FileIO.read(file, at: 0, count: space.count, into: start, name)
      return String(decoding: space[..<got], as: UTF8.self)
    }
  }

  func replace(_ name: String, text: String) throws(DiskError) {
    try Bytes(text).withUnsafeBytes { bytes throws(DiskError) in try replace(name, with: [bytes], durable: true) }
  }

  /// Much larger than any of these files.
  private static let maximumTextBytes = 4096
}
