package import Core
internal import Journal

/// Stores the `NodeState` twice, in two files.
///
/// A checksum can only detect damage, and misses a file that has reverted to an older version. A standalone node has no
/// peer to ask, and no peer knows what a broker has promised. So each change gets a sequence number, and is written to
/// both files before the node acts on it. Whatever happens to one file, the other has the newest state.
///
/// ```
/// ChecksummedFile "TIDENODE" | FormatLevel | u64 number | NodeState
/// ```
package struct StateCopies {
  package static let names = ["state.a", "state.b"]
  static let maximumBytes = 4 << 20
  private static var magic: StaticString { "TIDENODE" }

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
  /// Whether release 0.6.0 would still open a file. It must not, once this program has written to the directory.
  private(set) var isBelowBaseline = false

  /// Reads both files. Changes nothing.
  init(in root: DirectoryHandle, upTo level: FormatLevel) throws(DataDirectoryError) {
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
      if let file, let version = try Self.decode(file, of: root.path, upTo: level) {
        intact.append((name, version))
        if let header = Self.header(of: file), header.level < .baseline { isBelowBaseline = true }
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
  package static func decode(_ file: Bytes, of path: String, upTo level: FormatLevel) throws(DataDirectoryError)
    -> Version?
  {
    guard let header = header(of: file) else { return nil }
    let version = try? Version(decoding: header.rest)
    // Until a broker knew its cluster's settings, release 0.6.0 wrote the lowest level, which says nothing about the data.
    if let version, header.level < .oldestReadable, version.state.settings?.areUnknown != false { return version }
    do throws(FormatLevelError) { try header.level.requireSupport(upTo: level) } catch {
      throw .unsupportedFormat(path, error)
    }
    return version
  }

  private static func header(of file: Bytes) -> (level: FormatLevel, rest: Bytes)? {
    guard let content = ChecksummedFile.decode(magic, file),
      let level = try? Coder.decodeFirst(FormatLevel.self, from: content.bytes)
    else { return nil }
    return (level.value, content.slice(level.length..<content.count))
  }

  /// Durable on return. After an error, each file can have this version or its earlier one.
  static func write(_ version: Version, in root: DirectoryHandle) throws(DiskError) {
    var content = ByteBuffer()
    content.append(version.state.level.encodedWithinLimits())
    content.append(version.encodedWithinLimits())
    try root.replace(names, with: [ChecksummedFile.encode(magic, content.freeze())])
  }
}
