internal import Core
internal import ShardAPI

/// The unanswered requests of a route that are not publishes, oldest first. Tens of thousands can wait for an
/// election, so neither a reply nor a new request searches them.
///
/// Replies come in any order: when thousands of MQTT clients connect, their sessions open while the searches for the
/// retained messages of earlier ones still wait. So a removed request leaves an empty slot, and moves no others.
struct RequestQueue {
  private struct Slot {
    /// Later slots have higher numbers.
    let number: Int
    var routed: RoutedRequest?
    /// Whether its number waits in `admission`.
    var isInLine = false
    var wasAdmitted = false
  }

  /// Larger tables are freed when the queue is empty.
  private static let keptCapacity = 1024

  private var slots: [Slot] = []
  private var lastNumber = 0
  /// Both are for lookups only. Requests whose replies nobody needs share a ticket.
  private var numbers: [Ticket: Queue<Int>] = [:]
  private var counts: [AccountID: Int] = [:]
  private var admission = ReadAdmission()
  private(set) var count = 0

  var isEmpty: Bool { count == 0 }
  var all: [RoutedRequest] { slots.compactMap(\.routed) }

  /// An index is valid until a request is removed.
  subscript(index: Int) -> RoutedRequest {
    _read { yield slots[index].routed! }
    _modify { yield &slots[index].routed! }
  }

  func count(of account: AccountID) -> Int { counts[account] ?? 0 }
  private func hasRequest(at index: Int) -> Bool { slots[index].routed != nil }
  func hasRequest(sentTo broker: NodeID?) -> Bool {
    slots.indices.contains { hasRequest(at: $0) && self[$0].sentTo == broker }
  }

  /// Since when the oldest request of a reader has been waiting.
  var oldestRead: Instant? { slots.first { $0.routed?.kind.isOfReader == true }?.routed?.requestedAt }

  func firstIndex(awaiting ticket: Ticket) -> Int? {
    numbers[ticket]?.first.map { number in slots.lowerBound { $0.number < number } }
  }

  /// The indices of the unsent requests that may be sent now, oldest first, and whether others must wait for a place.
  mutating func admit(to window: ReadWindow, arePagesPaused: Bool) -> (indices: [Int], othersWait: Bool) {
    var admitted: [Int] = []
    var lined: [Int] = []
    var holders = ReadAdmission.Kind.allCases.map { _ in [AccountID]() }
    var waiting = 0
    for index in slots.indices where hasRequest(at: index) {
      let (kind, account) = (self[index].kind, self[index].request.account)
      if self[index].sentTo != nil {
        if kind.needsPlace { holders[kind.rawValue].append(account) }
      } else if !kind.needsPlace {
        admitted.append(index)
      } else {
        waiting += 1
        guard !exchange(&slots[index].isInLine, with: true) else { continue }
        if !slots[index].wasAdmitted { admission.add(slots[index].number, kind, of: account) }
        lined.append(index)
      }
    }
    // Each goes to the front, so the oldest is put back last.
    for index in lined.reversed() where slots[index].wasAdmitted {
      admission.putBack(slots[index].number, self[index].kind, of: self[index].request.account)
    }
    // The numbers of requests that were withdrawn or have timed out stay in their lines until here.
    var lines = exchange(&admission, with: ReadAdmission())
    if lines.waitingCount > 2 * waiting { lines.keep { index(of: $0) != nil } }
    lines.fill(window, holders: holders, arePagesPaused: arePagesPaused) { number in
      guard let index = index(of: number) else { return nil }
      slots[index].isInLine = false
      slots[index].wasAdmitted = true
      admitted.append(index)
      waiting -= 1
      return self[index].request.account
    }
    admission = lines
    for index in lined where slots[index].isInLine { self[index].hasWaited = true }
    return (admitted.sorted(), waiting > 0)
  }

  private func index(of number: Int) -> Int? {
    let index = slots.lowerBound { $0.number < number }
    return index < slots.count && slots[index].number == number && hasRequest(at: index) ? index : nil
  }

  mutating func append(_ routed: RoutedRequest) {
    lastNumber += 1
    count += 1
    counts[routed.request.account, default: 0] += 1
    if !routed.isSignal { numbers[routed.request.ticket, default: Queue()].append(lastNumber) }
    slots.append(Slot(number: lastNumber, routed: routed))
  }

  /// Marks requests to be sent again, or removes them if they were withdrawn.
  mutating func requeue(where matches: (RoutedRequest) -> Bool) {
    update { routed in
      guard matches(routed) else { return true }
      routed.sentTo = nil
      return !routed.isWithdrawn
    }
  }

  /// Removes the requests for which `change` returns false.
  mutating func update(_ change: (inout RoutedRequest) -> Bool) {
    for index in slots.indices where hasRequest(at: index) && !change(&self[index]) { _ = release(at: index) }
    compactIfSparse()
  }

  mutating func remove(at index: Int) -> RoutedRequest {
    defer { compactIfSparse() }
    return release(at: index)
  }

  mutating func removeAll(where matches: (RoutedRequest) -> Bool) { update { !matches($0) } }

  private mutating func release(at index: Int) -> RoutedRequest {
    let number = slots[index].number
    let routed = self[index]
    slots[index].routed = nil
    count -= 1
    let ticket = routed.request.ticket
    if !routed.isSignal, var same = numbers.removeValue(forKey: ticket) {
      let position = same.lowerBound { $0 < number }
      assert(same[position] == number, "each request is listed under its ticket, or its reply would be lost")
      same.remove(at: position)
      if !same.isEmpty { numbers[ticket] = same }
    }
    let left = count(of: routed.request.account) - 1
    assert(left >= 0, "each request counts for its account exactly once")
    counts[routed.request.account] = left > 0 ? left : nil
    return routed
  }

  private mutating func compactIfSparse() {
    guard slots.count > 2 * count else { return }
    slots.removeAll { $0.routed == nil }
    if isEmpty, slots.capacity > Self.keptCapacity { self = RequestQueue() }
  }
}
