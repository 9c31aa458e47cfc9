public import Core

/// Where the messages of each deleted topic ended, so that a reader that has not come so far can be told.
///
/// A name can be personal data, and must leave the disk with its messages. So each level is replaced by its checksum. A
/// filter that is changed in the same way still matches.
public struct DeletedTopics {
  public struct Entry {
    /// The newest message of the topic when it was deleted.
    public let last: Offset
    /// The deletion.
    public let cause: Offset
    public let disguisedName: Bytes
  }

  /// Beyond this number, the oldest ones count as expired messages of their rule.
  static let maximumCount = 100_000

  /// Further levels are ignored, so that a disguised filter is not longer than a filter may be.
  private static let levels = 32

  /// Topics are deleted in any order, and each insertion moves the later entries of its page. A larger one is divided.
  private static let largestPage = 256

  /// Sorted by `last`. No page is empty.
  private(set) var pages: [[Entry]] = []

  private(set) var count = 0

  /// No entry has a later `cause`.
  private(set) var newestCause = Offset.zero

  public var isEmpty: Bool { pages.isEmpty }
  /// The highest `last`.
  var newest: Offset { pages.last?.last?.last ?? .zero }

  public func entries(after start: Offset, upTo end: Offset) -> some Sequence<Entry> {
    let first = pages.lowerBound { $0[$0.count - 1].last <= start }
    let range = start < end ? first..<pages.lowerBound { $0[0].last <= end } : 0..<0
    return pages[range].lazy.flatMap { page in
      page[page.lowerBound { $0.last <= start }..<page.lowerBound { $0.last <= end }]
    }
  }

  mutating func add(_ entry: Entry) {
    count += 1
    newestCause = max(newestCause, entry.cause)
    guard !isEmpty else { return pages = [[entry]] }
    let page = max(0, pages.lowerBound { $0[0].last <= entry.last } - 1)
    pages[page].insert(entry, at: pages[page].lowerBound { $0.last <= entry.last })
    guard pages[page].count > Self.largestPage else { return }
    let whole = pages[page]
    pages[page...page] = [Array(whole[..<(whole.count / 2)]), Array(whole[(whole.count / 2)...])]
  }

  mutating func removeOldest(ifBefore first: Offset) -> Entry? {
    guard !isEmpty, pages[0][0].last < first else { return nil }
    count -= 1
    let oldest = pages[0].removeFirst()
    if pages[0].isEmpty { pages.removeFirst() }
    return oldest
  }

  static func disguise(_ name: UnsafeRawBufferPointer) -> Bytes {
    let levels = name.split(separator: UInt8(ascii: "/"), maxSplits: levels, omittingEmptySubsequences: false)
    let disguised = levels.prefix(Self.levels).map { level in
      let isWildcard = level.elementsEqual("+".utf8) || level.elementsEqual("#".utf8)
      return isWildcard
        ? String(decoding: level, as: UTF8.self) : String(CRC32C.of(UnsafeRawBufferPointer(rebasing: level)), radix: 36)
    }
    return Bytes(disguised.joined(separator: "/"))
  }

  /// The result matches the `disguisedName` of the topics that the filter matches.
  public static func disguise(_ filter: Filter) -> Filter {
    do { return try Filter(filter.bytes.withUnsafeBytes(disguise)) } catch {
      preconditionFailure("checksums are plain levels")
    }
  }
}

extension DeletedTopics: StateTable {
  var memory: Int { 128 * count }
}
