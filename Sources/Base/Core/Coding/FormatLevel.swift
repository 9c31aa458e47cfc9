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

  @inlinable public static var first: FormatLevel { FormatLevel(1, since: "0.3.0") }
  @inlinable public static var second: FormatLevel { FormatLevel(2, since: "0.4.0") }
  @inlinable public static var third: FormatLevel { FormatLevel(3, since: "0.5.0") }
  @inlinable public static var fourth: FormatLevel { FormatLevel(4, since: "0.6.0") }
  public static var newest: FormatLevel { fourth }
  /// The levels that a link of this program can have: those of this release and the previous one. The cluster itself
  /// can be at any level up to the `newest`.
  public static var supported: ClosedRange<FormatLevel> { third...newest }

  /// Checks that a program whose newest level is `own` can read something of this level.
  public func requireSupport(upTo own: FormatLevel = .newest) throws(FormatLevelError) {
    guard isReleased, self <= own else { throw FormatLevelError(found: self, own: own) }
  }

  /// The end of the error message "… needs", for a feature of this level that is used before the upgrade is finished.
  public var requirement: String {
    "format level \(number): run release \(release) or newer on all nodes, and then 'tidings upgrade finish'"
  }

  /// False for the development versions 0.1 and 0.2. They stored unrelated format numbers in the same field.
  fileprivate var isReleased: Bool { !release.hasPrefix("0.1.") && !release.hasPrefix("0.2.") }
}

extension FormatLevel: Comparable, Hashable {
  @inlinable public static func < (a: Self, b: Self) -> Bool { a.number < b.number }
  @inlinable public static func == (a: Self, b: Self) -> Bool { a.number == b.number }
  public func hash(into hasher: inout Hasher) { hasher.combine(number) }
}

extension FormatLevel: Coded {
  public static let blanks = [first]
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
    guard found.isReleased else { return "is from the development version \(found.release), which no release can read" }
    return "has format level \(found.number), which needs release \(found.release) or newer;"
      + " this program supports levels up to \(own.number)"
  }
}
