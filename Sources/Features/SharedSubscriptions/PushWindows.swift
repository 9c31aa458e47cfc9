internal import Core
internal import Feeds

/// What a shard has pushed to each edge and the edge has not confirmed, for all groups together.
///
/// One large message becomes a push for each group. Sent at once, they would overflow the link, and all its clients
/// would lose their requests.
struct PushWindows {
  /// An edge confirms when it has received this much from a shard.
  static let receiptBytes = 128 << 10
  private static let windowBytes = 4 * receiptBytes
  /// Pushes and receipts can be lost, so a window also opens by itself.
  private static let bytesPerTick = 16 << 10

  /// For lookups only.
  private var unconfirmed: [EdgeReactorID: Int] = [:]

  func isOpen(to edge: EdgeReactorID) -> Bool { unconfirmed[edge] ?? 0 < Self.windowBytes }

  mutating func pushed(_ bytes: Int, to edge: EdgeReactorID) { unconfirmed[edge, default: 0] += bytes }

  mutating func confirmed(_ bytes: Int, by edge: EdgeReactorID) {
    unconfirmed[edge] = unconfirmed[edge].flatMap { $0 > bytes ? $0 - bytes : nil }
  }

  mutating func tick() { for edge in Array(unconfirmed.keys) { confirmed(Self.bytesPerTick, by: edge) } }
}
