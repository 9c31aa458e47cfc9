public import Core

/// The state of one segment's topic index.
struct SegmentTopics: Sendable {
  /// The parts of the index. They cover the segment from its start without holes, and are either in memory or a single
  /// part in a file.
  var parts: [TopicIndexPart] = []
  /// Whether a file exists or is being written. It may be of no use, but it must be deleted with the segment.
  var mayHaveFile = false
  var isWriting = false

  var end: Int { parts.last?.positions.upperBound ?? 0 }
  var isInFile: Bool { parts.count == 1 && parts[0].bytes == nil }
}

extension Segment {
  var topicsFile: JournalFileName { .topics(first, version: version) }
  var files: [JournalFileName] { [file, indexFile] + (topics.mayHaveFile ? [topicsFile] : []) }

  /// Identifies the content of a closed segment, because its file name does not. An index that was made for other
  /// content, such as one that an operator has copied here, would make reads skip messages.
  var identity: UInt64 {
    let times = [firstTime, latestTime].map { UInt64(truncatingIfNeeded: $0.milliseconds) }
    return ([identity(of: 0..<end), last.value] + times).map(\.littleEndian).withUnsafeBytes { StableHash.of($0) }
  }

  func identity(of positions: Range<Int>) -> UInt64 {
    [first.value, UInt64(version), UInt64(positions.lowerBound), UInt64(positions.upperBound)].map(\.littleEndian)
      .withUnsafeBytes { StableHash.of($0) }
  }

  /// Switches to the index file without checking it. A read detects a file that is damaged or belongs to another
  /// segment.
  mutating func useTopicsFile() {
    let whole = TopicIndexPart(identity: identity, last: last, positions: 0..<end, bytes: nil)
    topics = SegmentTopics(parts: [whole], mayHaveFile: true)
  }
}

/// Building the index by topic. The owner runs one `IndexingStep` at a time, always with the same hasher.
extension JournalLog {
  /// The size of the durable entries that a read must scan, because no index covers them.
  public var unindexedBytes: Int { segments.reduce(0) { $0 + $1.durableEnd - $1.topics.end } }

  /// The memory that the index of the active segment uses.
  public var activeIndexBytes: Int {
    segments[segments.count - 1].topics.parts.reduce(0) { $0 + ($1.bytes?.count ?? 0) }
  }

  /// Returns the next step, which reads about `maximumBytes`, or nil if there is nothing to do.
  ///
  /// Partly indexed segments come first, so that their parts leave the memory. The others follow newest first, because
  /// most subscribers were not away for long. `accepts` can skip a segment.
  public func nextIndexingStep(
    committed: Offset, hasher: TopicHasher, maximumBytes: Int, accepts: (JournalFileName, _ isClosed: Bool) -> Bool
  ) -> IndexingStep? {
    guard failure == nil, damage == nil else { return nil }
    let lacking = segments.indices.filter { !segments[$0].topics.isInFile && !segments[$0].topics.isWriting }
    for number in lacking.filter({ segments[$0].topics.end > 0 }) + lacking.reversed() {
      let segment = segments[number]
      let isClosed = number + 1 < segments.count && segments[number + 1].isCreated && segment.last <= committed
      guard accepts(segment.file, isClosed) else { continue }
      let next = ReadPosition(
        offset: segment.topics.parts.last?.last.next ?? segment.first, file: segment.file, position: segment.topics.end)
      let isDue = segment.durableEnd - next.position >= (isClosed ? 1 : settings.smallestIndexingBytes)
      let plan = isDue && next.offset <= committed ? plan(continuing: next, maximumBytes: maximumBytes) : nil
      guard plan != nil || (isClosed && next.position == segment.end && !segment.isEmpty) else { continue }
      return IndexingStep(
        plan: plan, segment: segment, cuts: counters.cuts, limit: committed, hasher: hasher,
        nodeBytes: settings.indexNodeBytes)
    }
    return nil
  }

  /// Uses the result of a step, unless its segment has changed meanwhile.
  public mutating func finish(_ result: IndexingStep.Result, into output: inout JournalOutput) {
    let step = result.step
    guard failure == nil, damage == nil, step.cuts == counters.cuts, let number = number(of: step.file),
      segments[number].topics.parts == step.segment.topics.parts
    else { return }
    segments[number].topics.parts = result.parts
    guard step.plan == nil, let index = result.parts[0].bytes else { return }
    segments[number].topics.mayHaveFile = true
    segments[number].topics.isWriting = true
    emit(.topics(of: step.file), [.replace(segments[number].topicsFile, header: index, body: Bytes())], into: &output)
  }

  /// Forgets the index of a segment, so that it is built again.
  public mutating func discardIndex(of file: JournalFileName) {
    guard let number = number(of: file), !segments[number].topics.isWriting else { return }
    segments[number].topics.parts = []
  }

  mutating func finishWritingTopics(of file: JournalFileName, isWritten: Bool, into output: inout JournalOutput) {
    guard let number = number(of: file), exchange(&segments[number].topics.isWriting, with: false) else { return }
    guard !isWritten else { return segments[number].useTopicsFile() }
    segments[number].topics.parts = []
    output.facts.append(.indexingFailed(file))
  }

  func number(of file: JournalFileName) -> Int? {
    guard case .segment(let first, _) = file else { return nil }
    let index = segments.lowerBound { $0.first < first }
    return index < segments.count && segments[index].file == file ? index : nil
  }
}
