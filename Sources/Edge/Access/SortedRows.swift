public import Core

/// An element of `SortedRows`.
public protocol NamedRow: Sendable {
  var name: Bytes { get }
}

/// A collection of rows sorted by name that is cheap to copy and change. The rows are stored in parts of at most 512,
/// and a change copies only the rows of one part. All event loops of a node can therefore read one version without a
/// lock while another version is being prepared.
public struct SortedRows<Row: NamedRow>: Sendable {
  private static var longestPart: Int { 512 }

  /// The rows in order. No part is empty.
  private var parts: [[Row]] = []
  public private(set) var count = 0

  public init() {}

  public subscript(name: Bytes) -> Row? {
    let (part, index, exists) = place(of: name)
    return exists ? parts[part][index] : nil
  }

  /// Adds the row, or replaces the one with its name.
  public mutating func store(_ row: Row) {
    let (part, index, exists) = place(of: row.name)
    if exists { return parts[part][index] = row }
    if parts.isEmpty { parts.append([]) }
    parts[part].insert(row, at: index)
    count += 1
    guard parts[part].count > Self.longestPart else { return }
    let half = Self.longestPart / 2
    parts.replaceSubrange(part...part, with: [Array(parts[part][..<half]), Array(parts[part][half...])])
  }

  @discardableResult public mutating func remove(_ name: Bytes) -> Row? {
    let (part, index, exists) = place(of: name)
    guard exists else { return nil }
    let row = parts[part].remove(at: index)
    count -= 1
    if parts[part].isEmpty { parts.remove(at: part) }
    return row
  }

  /// The rows whose names follow this one.
  public func rows(after name: Bytes) -> some Sequence<Row> {
    let (part, index, exists) = place(of: name)
    let rest = parts.isEmpty ? [] : parts[part].dropFirst(exists ? index + 1 : index)
    return (part..<parts.count).lazy.flatMap { [parts] in $0 == part ? rest : parts[$0][...] }
  }

  /// Returns a function from a position in `0 ..< count` to its row.
  public func byPosition() -> (Int) -> Row {
    var ends: [Int] = []
    for part in parts { ends.append((ends.last ?? 0) + part.count) }
    return { [parts] position in
      let part = ends.lowerBound { $0 <= position }
      return parts[part][parts[part].count - (ends[part] - position)]
    }
  }

  /// Where the name is, or belongs.
  private func place(of name: Bytes) -> (part: Int, index: Int, exists: Bool) {
    guard !parts.isEmpty else { return (0, 0, false) }
    let part = max(0, parts.lowerBound { !name.precedes($0[0].name) } - 1)
    let index = parts[part].lowerBound { $0.name.precedes(name) }
    return (part, index, index < parts[part].count && parts[part][index].name == name)
  }
}
