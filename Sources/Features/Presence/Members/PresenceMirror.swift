internal import Core
internal import EdgeKit
internal import JSON

/// An edge's copy of the members of a topic that its clients watch, and the latest notices about it.
///
/// A client that starts to watch receives the full list from this copy immediately. A new leader of the shard sends the
/// full list again, and clients then receive only the differences.
final class PresenceMirror {
  /// A class, so that inserting into a large list moves only pointers.
  private final class ListedMember {
    let member: PresenceMember
    /// The number of the last full state that contained the member.
    let stateNumber: UInt32

    init(_ member: PresenceMember, stateNumber: UInt32) {
      self.member = member
      self.stateNumber = stateNumber
    }
  }

  enum Update {
    /// The first full state of the topic, or the first that is not partial.
    case list
    case changes(joined: [PresenceMember], left: [Bytes])
  }

  /// A client that is further behind gets the full list instead.
  private static let keptNotices = 16

  private let topic: Topic
  /// Sorted by ID.
  private var listed: [ListedMember] = []
  /// The number of full states of which at least the first part was received.
  private var stateNumber: UInt32 = 0
  private var isReceivingFullState = false
  /// Whether all full states so far have come from a table that had not settled, so that members may be missing.
  private(set) var isPartial = true
  /// Counts the updates. It is 0 until the first full state is complete.
  private(set) var version = 0
  /// The notices of the last updates. Each is rendered once for all clients.
  private var recent = Queue<Notice>()
  private var list: Notice?

  init(_ topic: Topic) { self.topic = topic }

  func members(atMost limit: Int) -> [PresenceMember] { listed.prefix(limit).map(\.member) }

  /// Applies a push of the leader, and returns what clients must be told.
  func apply(_ change: PresenceChange) -> Update? {
    guard let update = merge(change) else { return nil }
    version += 1
    list = nil
    guard case .changes(let joined, let left) = update else {
      forgetNotices()
      return update
    }
    if recent.count == Self.keptNotices { recent.removeFirst() }
    recent.append(
      notice { json in
        json.member("joined", joined)
        json.array("left") { json in for id in left { json.object { $0.member("id", text: id) } } }
      })
    return update
  }

  private func merge(_ change: PresenceChange) -> Update? {
    if change.begins {
      stateNumber &+= 1
      isReceivingFullState = true
    }
    // Ignore changes before the first full state, which will include them.
    guard version > 0 || isReceivingFullState else { return nil }
    let joined = change.joined.filter(insert)
    var left = change.left.filter(remove)
    if change.completes, exchange(&isReceivingFullState, with: false) {
      if !change.isPartial {
        left += listed.filter { $0.stateNumber != stateNumber }.map(\.member.id)
        listed = listed.filter { $0.stateNumber == stateNumber }
      }
      let completesPartialList = isPartial && !change.isPartial
      if completesPartialList { isPartial = false }
      if completesPartialList || version == 0 { return .list }
    }
    return version == 0 || (joined.isEmpty && left.isEmpty) ? nil : .changes(joined: joined, left: left)
  }

  /// Returns whether the member is new, or has new data.
  private func insert(_ member: PresenceMember) -> Bool {
    let index = listed.lowerBound { $0.member.id.precedes(member.id) }
    let new = ListedMember(member, stateNumber: stateNumber)
    guard index < listed.count, listed[index].member.id == member.id else {
      listed.insert(new, at: index)
      return true
    }
    return exchange(&listed[index], with: new).member.data != member.data
  }

  private func remove(_ id: Bytes) -> Bool {
    let index = listed.lowerBound { $0.member.id.precedes(id) }
    guard index < listed.count, listed[index].member.id == id else { return false }
    listed.remove(at: index)
    return true
  }

  // MARK: Notices

  /// The next notice for a client that knows the version `known`, and the version that the notice brings it to.
  func notice(after known: Int) -> (notice: Notice, version: Int) {
    if version - known <= recent.count { return (recent[recent.count - (version - known)], known + 1) }
    let full =
      list
      ?? notice { json in
        json.member("members", members(atMost: PresenceLimits.listed))
        if listed.count > PresenceLimits.listed { json.member("truncated", true) }
        if isPartial { json.member("partial", true) }
      }
    list = full
    return (full, version)
  }

  func forgetNotices() { recent.removeAll() }

  private func notice(_ fields: (inout JSONBuilder) -> Void) -> Notice {
    Notice("presence") { json in
      json.member("topic", text: topic.bytes)
      json.member("count", listed.count)
      fields(&json)
    }
  }
}
