/// One number for the formats of data directories, backups and links.
///
/// Installing a new release does not change any format. A node writes and sends only what the level of its cluster
/// allows, so that the operator can roll back to the previous release. `tidings upgrade finish` raises the level. See
/// docs/internals/formats.md.
public struct FormatLevel: Sendable {
  public let number: UInt32
  /// The first release that has this level. The name is encoded with the number, so that an older program can tell the
  /// operator which release is needed.
  public let release: String

  @inlinable public init(_ number: UInt32, since release: String) {
    self.number = number
    self.release = release
  }

  /// Every node of this program has at least this level, so what the level includes needs no check.
  @inlinable public static var baseline: FormatLevel { FormatLevel(5, since: "0.7.0") }
  public static var newest: FormatLevel { baseline }
  /// The levels that a link of this program can have.
  public static var supported: ClosedRange<FormatLevel> { baseline...newest }
  /// Directories and backups of this level are still read, and have the `baseline` from then on.
  public static var oldestReadable: FormatLevel { FormatLevel(4, since: "0.6.0") }

  /// Checks that a program whose newest level is `own` can read something of this level.
  public func requireSupport(upTo own: FormatLevel = .newest) throws(FormatLevelError) {
    guard self >= .oldestReadable, self <= own else { throw FormatLevelError(found: self, own: own) }
  }

  /// The end of the error message "… needs", for a feature of this level that is used before the upgrade is finished.
  public var requirement: String {
    "format level \(number): run release \(release) or newer on all nodes, and then 'tidings upgrade finish'"
  }
}

extension FormatLevel: Comparable, Hashable {
  @inlinable public static func < (a: Self, b: Self) -> Bool { a.number < b.number }
  @inlinable public static func == (a: Self, b: Self) -> Bool { a.number == b.number }
  public func hash(into hasher: inout Hasher) { hasher.combine(number) }
}

extension FormatLevel: Coded {
  public static let blanks = [baseline]
  /// The encoding never changes, so that every release can read the level of newer data.
  public static let canGrow = false
  public static let maximumReleaseLength = 32

  public func coded(by c: Coder) -> Self {
    Self(c.number(number), since: c.text(release, atMost: Self.maximumReleaseLength))
  }
}

/// Data has a format level that this release cannot read. The description is meant to follow the name of that data.
public struct FormatLevelError: Error, Hashable, Sendable, CustomStringConvertible {
  let found: FormatLevel
  let own: FormatLevel

  public var description: String {
    guard found > own else {
      return "has the format of release \(found.release), which this program no longer reads;"
        + " use it with release \(FormatLevel.oldestReadable.release) first, and run 'tidings upgrade finish' there"
    }
    return "has format level \(found.number), which needs release \(found.release) or newer;"
      + " this program supports levels up to \(own.number)"
  }
}
