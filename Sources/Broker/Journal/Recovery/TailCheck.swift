internal import Core

/// Classifies the bytes after the last intact entry of a log: a clean end, a torn write, or damage.
///
/// A write that a crash cut off leaves *holes*. These are whole sectors with their previous content, which is zeroes,
/// because only the footer is ever overwritten. Wrong bytes without a hole were therefore changed later. The end is
/// damaged if one of these is true:
/// - The mark, an index or a snapshot proves that the expected entry was durable.
/// - A later footer proves it.
/// - An intact entry or the footer of the write follows, and there is no hole before it.
enum TailCheck: Equatable {
  case clean
  case unfinished(bytes: Int)
  case damaged

  static let sector = 512

  /// Checks `rest`, the bytes from the end of the last intact entry at `position` to the end of the file.
  /// `beginsInHole` is whether the whole sector of `position` is zeroes.
  init(rest: UnsafeRawBufferPointer, position: Int, beginsInHole: Bool, expected: Offset, witness: Offset) {
    let end = rest.countWithoutTrailingZeroes
    let footer = AppendFooter(rest, position: position)
    guard expected > witness else {
      self = .damaged
      return
    }
    if end == 0 {
      self = position == 0 ? .clean : .unfinished(bytes: 0)
    } else if footer != nil, end <= AppendFooter.size {
      self = .clean
    } else {
      // A footer can itself end with zeroes.
      let examined = UnsafeRawBufferPointer(rebasing: rest.prefix(end + AppendFooter.size))
      let tail = UncleanTail(bytes: examined, position: position, beginsInHole: beginsInHole, expected: expected)
      self = tail.isDamaged ? .damaged : .unfinished(bytes: end)
    }
  }
}

/// Examines the unexpected bytes after the last intact entry.
private struct UncleanTail {
  let bytes: UnsafeRawBufferPointer
  let position: Int
  let beginsInHole: Bool
  let expected: Offset

  var isDamaged: Bool {
    let footers = bytes.indices.lazy.compactMap { footer(at: $0) }
    if footers.contains(where: { $0.durable >= expected }) { return true }
    let proof = nextEntry ?? footers.first { $0.position > position }.map { $0.position - position }
    return proof.map { !hasHole(before: $0) } ?? false
  }

  private func footer(at index: Int) -> AppendFooter? {
    guard bytes[index] == UInt8(truncatingIfNeeded: AppendFooter.magic) else { return nil }
    return AppendFooter(UnsafeRawBufferPointer(rebasing: bytes[index...]), position: position + index)
  }

  /// The start of the first intact later entry.
  ///
  /// If the header of the expected entry is plausible, the search starts after that entry, because its payload can
  /// contain anything, even a copy of an entry.
  private var nextEntry: Int? {
    var index = lengthFromHeader ?? 1
    while index + RecordLayout.entryHeaderSize <= bytes.count {
      let offset = bytes.number(index + RecordLayout.offset)
      if offset > expected.value, offset - expected.value <= UInt64(bytes.count) {
        if case .valid = RecordView.check(UnsafeRawBufferPointer(rebasing: bytes[index...])) { return index }
      }
      index += 1
    }
    return nil
  }

  private var lengthFromHeader: Int? {
    guard bytes.count >= RecordLayout.headerSize, let base = bytes.baseAddress else { return nil }
    let view = RecordView(trusting: base)
    guard view.kind == .record, view.offset == expected else { return nil }
    return view.hasConsistentLength ? view.length : nil
  }

  /// Returns whether a complete sector before `proof` was never written.
  private func hasHole(before proof: Int) -> Bool {
    var start = 0
    while true {
      let next = ((position + start) / TailCheck.sector + 1) * TailCheck.sector - position
      guard next <= proof else { return false }
      if isUnwritten(start..<next) { return true }
      start = next
    }
  }

  /// Returns whether nothing of the write reached this sector, so that it has its previous content.
  ///
  /// The first sector begins with the old footer, except at the start of a file. The footer can extend into the second
  /// sector. The rest is zeroes. But the write can also have begun earlier, and arrived up to this sector. The entry
  /// before `position` is then intact if it ends with the previous sector, or has only zeroes in this one.
  private func isUnwritten(_ range: Range<Int>) -> Bool {
    var start = range.lowerBound
    if position > 0, start == 0 {
      if beginsInHole { return true }
      guard beginsWithOldFooter(range.upperBound) else { return false }
    }
    if position > 0 { start = min(max(start, AppendFooter.size), range.upperBound) }
    return bytes[start..<range.upperBound].allSatisfy { $0 == 0 }
  }

  private func beginsWithOldFooter(_ count: Int) -> Bool {
    var magic = AppendFooter.magic.littleEndian
    return Swift.withUnsafeBytes(of: &magic) { $0.prefix(count).elementsEqual(bytes.prefix(min(4, count))) }
  }
}

extension UnsafeRawBufferPointer {
  /// The number of bytes up to the last one that is not zero.
  var countWithoutTrailingZeroes: Int {
    var count = self.count
    while count >= 8, loadUnaligned(fromByteOffset: count - 8, as: UInt64.self) == 0 { count -= 8 }
    while count > 0, self[count - 1] == 0 { count -= 1 }
    return count
  }
}
