import COpenSSL
public import Core

/// The last offset of each deleted topic, so that a reader whose cursor is before that offset gets a gap.
///
/// A name can be personal data, and must leave the disk with its messages. So each level is replaced by a hash, which a
/// filter can still be compared with. `disguisedName` has a CRC of each level, which is enough for erasing. But a user
/// could choose a name with the CRC of another user's, and learn of that user's deletions. So gaps depend on digests.
public struct DeletedTopics {
  public struct Entry {
    /// The newest message of the topic when it was deleted.
    public let last: Offset
    /// The deletion.
    public let cause: Offset
    public let disguisedName: Bytes
    /// The digest of each level. An entry that a snapshot has without digests counts for every filter.
    let levels: [UInt64]

    init(last: Offset, cause: Offset, disguisedName: Bytes, digests: [UInt64]) {
      (self.last, self.cause, self.disguisedName, levels) = (last, cause, disguisedName, digests)
    }

    init(_ topic: UnsafeRawBufferPointer, last: Offset, cause: Offset) {
      self.init(
        last: last, cause: cause, disguisedName: DeletedTopics.disguise(topic),
        digests: DeletedTopics.split(topic).map(DeletedTopics.digest))
    }
  }

  /// A filter, as it is compared with the entries.
  private struct Pattern {
    /// Nil stands for `+`.
    let levels: [UInt64?]
    /// Whether `#` follows the levels.
    let isOpen: Bool

    init(_ filter: UnsafeRawBufferPointer) {
      let all = DeletedTopics.split(filter)
      let isOpen = all.last?.elementsEqual("#".utf8) == true
      self.isOpen = isOpen
      levels = all.dropLast(isOpen ? 1 : 0).map { level -> UInt64? in
        level.elementsEqual("+".utf8) ? nil : DeletedTopics.digest(of: level)
      }
    }

    /// The key in `newestByPrefix` that covers all topics that the filter matches.
    var prefixKey: UInt64 {
      let literal = levels.prefix { $0 != nil }.compactMap { $0 }
      let isExact = !isOpen && literal.count == levels.count
      return DeletedTopics.key(of: literal.prefix(isExact ? .max : DeletedTopics.longestPrefix))
    }

    func matches(_ entry: Entry) -> Bool {
      guard isOpen ? entry.levels.count >= levels.count : entry.levels.count == levels.count
      else { return false }
      for index in levels.indices { if let level = levels[index], level != entry.levels[index] { return false } }
      return true
    }
  }

  /// Beyond this number, the oldest ones count as expired messages of their rule.
  static let maximumCount = 100_000

  /// Further levels are ignored, so that a disguised filter is not longer than a filter may be.
  private static let levels = 32

  /// Topics are deleted in any order, and each insertion moves the later entries of its page. A larger one is divided.
  private static let largestPage = 256

  /// A longer prefix counts as its first levels.
  private static let longestPrefix = 3

  /// The highest `last` and `cause` under each name and under each of its first prefixes, including the empty one. Most
  /// filters need only this lookup. For lookups only.
  private var newestByPrefix: [UInt64: (last: Offset, cause: Offset)] = [:]

  /// The highest `last` and `cause` of the entries without digests.
  private var newestOfAnyTopic = (last: Offset.zero, cause: Offset.zero)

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

  /// The last message of the topics that match the filter, of those that were deleted after `known` and had a message
  /// after `cursor`. It is 0 if there is none.
  ///
  /// A filter such as `users/+/inbox` can need a comparison with each entry. Each takes one of the `steps`. When none are
  /// left, the result is an upper bound.
  func lastMessage(matching filter: Filter, after cursor: Offset, known: Offset, steps: inout Int) -> Offset {
    guard !isEmpty else { return .zero }
    let ofAnyTopic = newestOfAnyTopic.last > cursor && newestOfAnyTopic.cause > known ? newestOfAnyTopic.last : .zero
    let pattern = filter.bytes.withUnsafeBytes { Pattern($0) }
    guard let bound = newestByPrefix[pattern.prefixKey], bound.last > cursor, bound.cause > known else {
      return ofAnyTopic
    }
    return max(ofAnyTopic, lastMessage(matching: pattern, after: cursor, upTo: bound.last, known: known, steps: &steps))
  }

  private func lastMessage(
    matching pattern: Pattern, after cursor: Offset, upTo end: Offset, known: Offset, steps: inout Int
  )
    -> Offset
  {
    for page in pages[..<pages.lowerBound { $0[0].last <= end }].reversed() {
      for index in (0..<page.lowerBound { $0.last <= end }).reversed() {
        guard page[index].last > cursor else { return .zero }
        steps -= 1
        if steps < 0 || (page[index].cause > known && pattern.matches(page[index])) { return page[index].last }
      }
    }
    return .zero
  }

  /// The offsets at which a topic was deleted, within a range of the log. The filter has no wildcard.
  ///
  /// Each comparison takes one of the `steps`. Deletions can be missing, but each result is certain.
  func deletions(of topic: Filter, after start: Offset, upTo end: Offset, steps: inout Int) -> [Offset] {
    let pattern = topic.bytes.withUnsafeBytes { Pattern($0) }
    guard pattern.levels.count < Self.levels, let bound = newestByPrefix[pattern.prefixKey], bound.cause > start else {
      return []
    }
    var found: [Offset] = []
    for page in pages[..<pages.lowerBound { $0[0].last <= bound.last }].reversed() where steps > 0 {
      steps -= page.count
      for entry in page where entry.cause > start && entry.cause <= end && pattern.matches(entry) {
        found.append(entry.cause)
      }
    }
    return found
  }

  mutating func add(_ entry: Entry) {
    for key in Self.keys(of: entry) {
      let old = newestByPrefix[key] ?? (last: .zero, cause: .zero)
      newestByPrefix[key] = (max(old.last, entry.last), max(old.cause, entry.cause))
    }
    if entry.levels.isEmpty {
      newestOfAnyTopic = (max(newestOfAnyTopic.last, entry.last), max(newestOfAnyTopic.cause, entry.cause))
    }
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
    // If the oldest entry is the newest one under a prefix, it is the only one.
    for key in Self.keys(of: oldest) where newestByPrefix[key]?.last == oldest.last { newestByPrefix[key] = nil }
    if newestOfAnyTopic.last == oldest.last { newestOfAnyTopic = (.zero, .zero) }
    return oldest
  }

  private static func keys(of entry: Entry) -> [UInt64] {
    let lengths = Array(0..<min(entry.levels.count, longestPrefix + 1)) + [entry.levels.count]
    return lengths.map { key(of: entry.levels.prefix($0)) }
  }

  private static func key(of levels: ArraySlice<UInt64>) -> UInt64 {
    levels.reduce(KeyedHash.of(UInt64(0))) { KeyedHash.of($0 ^ $1) }
  }

  private static func split(_ name: UnsafeRawBufferPointer) -> [UnsafeRawBufferPointer] {
    let all = name.split(separator: UInt8(ascii: "/"), maxSplits: levels, omittingEmptySubsequences: false)
    return all.prefix(levels).map { $0.base.slice($0.indices) }
  }

  /// The first eight bytes of SHA-256. Snapshots contain it, so it must never change.
  private static func digest(of level: UnsafeRawBufferPointer) -> UInt64 {
    var digest = [UInt8](repeating: 0, count: 32)
    precondition(
      EVP_Digest(level.baseAddress, level.count, &digest, nil, EVP_sha256(), nil) == 1,
      "OpenSSL does not support SHA-256")
    return digest.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
  }

  static func disguise(_ name: UnsafeRawBufferPointer) -> Bytes {
    let disguised = split(name).map { level in
      let isWildcard = level.elementsEqual("+".utf8) || level.elementsEqual("#".utf8)
      return isWildcard ? String(decoding: level, as: UTF8.self) : String(CRC32C.of(level), radix: 36)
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
