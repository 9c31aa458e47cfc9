package import Core
internal import Journal

/// The two files that each contain the whole `NodeState`.
///
/// A checksum only shows that a file is damaged, and not even that if an older version of it has returned. A standalone
/// node has no peer to ask, and no peer knows what a broker has promised. So each change gets the next number, and is
/// written twice before the node acts on it. Whatever happens to one file, the other one has the newest state.
///
/// ```
/// ChecksummedFile "TIDENODE" | u32 data format | the oldest release that reads it | u64 number | NodeState
/// ```
package struct StateCopies {
  package static let names = ["state.a", "state.b"]
  /// One version number for everything in the directory. Lower ones belong to versions that were never released.
  static let format: UInt32 = 13
  static let maximumBytes = 4 << 20
  private static let release = "0.2.0"
  private static var magic: StaticString { "TIDENODE" }

  /// The start of a file, which every later format keeps.
  private struct Header: Coded {
    static let blanks = [Header()]
    /// It is the same in all formats, so that any release can say which one a directory needs.
    static let canGrow = false

    var format = StateCopies.format
    var release = StateCopies.release

    func coded(by c: Coder) -> Header { Header(format: c.number(format), release: c.text(release, atMost: 64)) }
  }

  package struct Version: Coded, Equatable {
    package static let blanks = [Version(number: 0, state: .blank)]

    package var number: UInt64
    package var state: NodeState

    package func coded(by c: Coder) -> Version { Version(number: c.number(number), state: c.value(state)) }
  }

  /// Nil if the directory has neither file.
  let newest: Version?
  /// What is wrong with the file that does not have the newest version, as a sentence without a full stop.
  let problem: String?

  /// Reads both files. Changes nothing.
  init(in root: DirectoryHandle) throws(DataDirectoryError) {
    var intact: [(name: String, version: Version)] = []
    var problems: [String] = []
    var missing = 0
    var readError: DiskError?
    for name in Self.names {
      let file: Bytes?
      do throws(DiskError) { file = try root.contents(of: name, atMost: Self.maximumBytes) } catch {
        guard error.kind == .failed else { throw .unusable(root.path, error) }
        readError = error
        problems.append("\(name) cannot be read (\(error))")
        continue
      }
      if let file, let version = try Self.decode(file, of: root.path) {
        intact.append((name, version))
      } else {
        problems.append("\(name) is \(file == nil ? "missing" : "damaged")")
        if file == nil { missing += 1 }
      }
    }
    newest = intact.map(\.version).max { $0.number < $1.number }
    for (name, version) in intact where version != newest {
      guard version.state.node == newest?.state.node else { throw .mixedState(root.path) }
      problems.append("\(name) is out of date")
    }
    problem = problems.first
    guard newest == nil, missing < Self.names.count else { return }
    throw readError.map { .unusable(root.path, $0) } ?? .lostState(root.path)
  }

  /// Nil if the file is damaged.
  package static func decode(_ file: Bytes, of path: String) throws(DataDirectoryError) -> Version? {
    guard let content = ChecksummedFile.decode(magic, file) else { return nil }
    var header = Header()
    do throws(CodingError) {
      let first = try content.withUnsafeBytes { bytes throws(CodingError) in
        try Coder.decodeFirst(Header.self, from: bytes)
      }
      header = first.value
      if header.format == format { return try Version(decoding: content.slice(first.length..<content.count)) }
    } catch { return nil }
    throw .unsupportedFormat(path, found: Int(header.format), needs: header.release)
  }

  /// Durable on return. After an error, each file can have this version or its earlier one.
  static func write(_ version: Version, in root: DirectoryHandle) throws(DiskError) {
    var content = ByteBuffer()
    content.append(Header().encodedWithinLimits())
    content.append(version.encodedWithinLimits())
    try root.replace(names, with: [ChecksummedFile.encode(magic, content.freeze())])
  }
}
