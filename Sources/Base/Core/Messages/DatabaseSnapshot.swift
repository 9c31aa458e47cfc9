/// The database transactions that were visible when an application loaded its data. `tidings.cursor()` adds this
/// snapshot to a cursor.
///
/// The order of the commits is unknown, so no log position separates the messages of those transactions from later
/// messages. Instead, each message names the transaction that published it, and the subscriber skips the messages that
/// its data already reflects.
///
/// The text form is `db-SOURCE-ROW-END`, followed by `-DISTANCE` from END for each transaction that was still open.
public final class DatabaseSnapshot: Hashable, Sendable {
  public static let maximumOpen = 2048

  /// The database, transaction and row that a message comes from. The text form is `SOURCE-TRANSACTION-ROW-NONCE`.
  public struct Stamp: Sendable {
    /// The name of the message's property.
    public static var property: StaticString { "tidings-commit" }

    public let source: UInt64
    /// 0 for a message that every subscriber must get.
    public let transaction: UInt64
    public let row: UInt64

    public init?(_ text: Bytes) {
      guard let numbers = DatabaseSnapshot.numbers(in: text.text[...]), numbers.count == 4 else { return nil }
      (source, transaction, row) = (numbers[0], numbers[1], numbers[2])
    }
  }

  public let text: String
  private let source: UInt64
  /// The last row that the snapshot could see. After a crash, the database can reuse a transaction ID, but not the
  /// number of a committed row.
  private let lastRow: UInt64
  /// The ID from which on no transaction had ended when the snapshot was taken.
  private let end: UInt64
  private let openDistances: Set<UInt64>

  init?(_ text: Substring) {
    guard let numbers = Self.numbers(in: text.dropFirst(3)), (3...3 + Self.maximumOpen).contains(numbers.count) else {
      return nil
    }
    self.text = String(text)
    (source, lastRow, end) = (numbers[0], numbers[1], numbers[2])
    openDistances = Set(numbers[3...])
  }

  private static func numbers(in text: Substring) -> [UInt64]? {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    let numbers: [UInt64] = parts.compactMap(Cursor.decimal)
    return numbers.count == parts.count ? numbers : nil
  }

  public func contains(_ stamp: Stamp) -> Bool {
    stamp.source == source && stamp.row <= lastRow && stamp.transaction > 0 && stamp.transaction < end
      && !openDistances.contains(end - stamp.transaction)
  }

  /// Whether no message that the snapshot contains can follow this one in the shard. That holds if the message's row
  /// was added after the snapshot, because a node publishes the rows that it sees in the order of their numbers.
  public func isPassed(by stamp: Stamp) -> Bool { stamp.source == source && stamp.row > lastRow }

  /// The approximate memory use in bytes.
  public var weight: Int { 128 + text.utf8.count + 16 * openDistances.count }

  public static func == (a: DatabaseSnapshot, b: DatabaseSnapshot) -> Bool { a.text == b.text }
  public func hash(into hasher: inout Hasher) { hasher.combine(text) }
}
