public import Core

/// A complete base of a continuous backup. The name of its manifest has these fields, so one listing shows all bases.
public struct BaseName: Sendable, Equatable {
  public static let manifestPrefix = "manifest-"
  public static let partPrefix = "base-"

  /// The first log file that can have entries which the base lacks.
  public let first: UInt64
  /// The base has nothing that was erased before this time.
  public let began: WallTime
  /// The earliest moment that the base can restore. Its shards were copied one after another, and the log brings them
  /// all to this moment.
  public let time: WallTime
  public let cluster: ClusterID

  public init(first: UInt64, began: WallTime, time: WallTime, cluster: ClusterID) {
    (self.first, self.began, self.time, self.cluster) = (first, began, time, cluster)
  }

  public init?(manifest name: String) {
    let words = name.split(separator: "-")
    guard words.count == 5, let first = UInt64(words[1]), let began = Int64(words[2]), let time = Int64(words[3]),
      let cluster = ClusterID(words[4]), first < 1 << 39
    else { return nil }
    self.init(first: first, began: WallTime(milliseconds: began), time: WallTime(milliseconds: time), cluster: cluster)
    guard manifest == name else { return nil }
  }

  public var manifest: String {
    "\(Self.manifestPrefix)\(first.padded)-\(began.milliseconds)-\(time.milliseconds)-\(cluster)"
  }

  /// Begins the names of the parts of the base that starts at this log file.
  public static func partPrefix(first: UInt64) -> String { "\(partPrefix)\(first.padded)-" }

  /// The log file at which the base of this part starts; nil for any other file.
  public static func first(ofPart name: String) -> UInt64? {
    UInt64(name.dropFirst(partPrefix.count).prefix(12)).flatMap { name.hasPrefix(partPrefix(first: $0)) ? $0 : nil }
  }
}

/// When a continuous backup writes a new base, and when it removes an old one.
public struct BaseSchedule: Sendable {
  /// A restore needs about as long for one more small file as for this many more bytes.
  static let bytesPerFile = 64 << 10
  /// A log of up to this size is replayed in seconds, so it is no reason for a new base.
  static let smallLogBytes = 1 << 30

  /// Nothing stays in the backup for longer after the cluster has erased it.
  private let keep: TimeSpan

  public init(keep: TimeSpan) { self.keep = keep }

  /// How often to ask the two questions below.
  public var checkInterval: TimeSpan { min(.seconds(300), .milliseconds(keep.milliseconds / 16)) }

  /// A base leaves with its log, so the oldest moment that can be restored jumps by this much.
  private var longestInterval: TimeSpan { min(.seconds(24 * 3600), .milliseconds(keep.milliseconds / 4)) }

  /// Whether the newest base is old, or its log would take longer to restore than the base itself.
  public func needsBase(after newest: BaseName, baseBytes: Int, logSizes: [Int], at now: WallTime) -> Bool {
    now.milliseconds - newest.began.milliseconds >= longestInterval.milliseconds
      || logSizes.reduce(0) { $0 + $1 + Self.bytesPerFile } >= max(baseBytes, Self.smallLogBytes)
  }

  /// The bases, oldest first, that would be too old at the next check. The newest one always stays.
  public func expired(of bases: [BaseName], at now: WallTime) -> [BaseName] {
    bases.dropLast().prefix {
      now.milliseconds - $0.began.milliseconds >= keep.milliseconds - checkInterval.milliseconds
    }
  }
}
