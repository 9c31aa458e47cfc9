internal import Core
internal import ShardAPI

/// Lets the messages of other publishers overtake those of a publisher whose messages fail.
///
/// A bad message can keep a worker busy for all its attempts. In the order of the log, thousands of them would stop a
/// group for hours. So their publisher is deprioritized: a second scan runs ahead of the scan for new jobs, and assigns
/// only the messages of other publishers. The first scan gets the places that the second one leaves, which is all of
/// them while the second one searches.
///
/// ```
///   cursor ········ scanned ························ position ········ committed
///                           done, begun, or of a
///                           deprioritized publisher
/// ```
///
/// This state is only in the leader's memory. A new leader begins in the order of the log again.
struct Overtaking {
  static let failuresToDeprioritize = 3
  /// Beyond this number, the failures of further publishers are not counted.
  static let maximumPublishers = 1024
  /// After this many messages in a row, the first scan gets a place, so that a group that always has a backlog starves
  /// no publisher.
  static let maximumInRow = 256

  /// For lookups only.
  private var failures: [UInt64: Int] = [:]
  /// Whether any publisher is deprioritized.
  private(set) var isActive = false
  private(set) var position = Offset.zero
  /// No message between this offset and `position` matches the filter.
  private(set) var lastMessage = Offset.zero

  /// Nil without access control.
  static func publisher(of record: RecordView) -> UInt64? {
    let owner = record.owner
    return owner.isEmpty ? nil : StableHash.of(owner)
  }

  var hasFailures: Bool { !failures.isEmpty }

  func isDeprioritized(_ publisher: UInt64?) -> Bool {
    (publisher.flatMap { failures[$0] } ?? 0) >= Self.failuresToDeprioritize
  }

  mutating func countFailure(of publisher: UInt64?) {
    guard let publisher, failures[publisher] != nil || failures.count < Self.maximumPublishers else { return }
    failures[publisher, default: 0] += 1
    if isDeprioritized(publisher) { isActive = true }
  }

  /// Continues after this offset, which can be a message.
  mutating func move(to offset: Offset) {
    position = offset
    lastMessage = offset
  }

  mutating func finishPage(at offset: Offset) { position = max(position, offset) }
}
