internal import Core
internal import ShardAPI

/// The unanswered requests of a route that are not publishes, oldest first. Tens of thousands can wait for an
/// election, so neither a reply nor a new request searches them.
struct RequestQueue {
  /// Larger tables are freed when the queue is empty.
  private static let keptCapacity = 1024

  private var requests = Queue<RoutedRequest>()
  private var lastNumber = 0
  /// Both are for lookups only. Requests whose replies nobody needs share a ticket.
  private var numbers: [Ticket: Queue<Int>] = [:]
  private var counts: [Payer: Int] = [:]

  var count: Int { requests.count }
  var isEmpty: Bool { requests.isEmpty }
  var indices: Range<Int> { 0..<count }

  subscript(index: Int) -> RoutedRequest {
    _read { yield requests[index] }
    _modify { yield &requests[index] }
  }

  func count(of payer: Payer) -> Int { counts[payer] ?? 0 }
  func hasRequest(sentTo broker: NodeID?) -> Bool { indices.contains { requests[$0].sentTo == broker } }

  func firstIndex(awaiting ticket: Ticket) -> Int? {
    numbers[ticket]?.first.map { number in requests.lowerBound { $0.number < number } }
  }

  mutating func append(_ routed: consuming RoutedRequest) {
    lastNumber += 1
    routed.number = lastNumber
    counts[routed.request.payer, default: 0] += 1
    if !routed.isSignal { numbers[routed.request.ticket, default: Queue()].append(lastNumber) }
    requests.append(routed)
  }

  mutating func remove(at index: Int) -> RoutedRequest {
    let routed = requests.remove(at: index)
    release(routed)
    return routed
  }

  mutating func removeAll(where matches: (RoutedRequest) -> Bool) {
    var remaining = exchange(&requests, with: Queue())
    remaining.keep { routed in
      guard matches(routed) else { return true }
      release(routed)
      return false
    }
    requests = remaining
  }

  private mutating func release(_ routed: RoutedRequest) {
    let ticket = routed.request.ticket
    if !routed.isSignal, var same = numbers.removeValue(forKey: ticket) {
      let position = same.lowerBound { $0 < routed.number }
      assert(same[position] == routed.number, "each request is listed under its ticket, or its reply would be lost")
      same.remove(at: position)
      if !same.isEmpty { numbers[ticket] = same }
    }
    let left = count(of: routed.request.payer) - 1
    assert(left >= 0, "each request counts for its payer exactly once")
    counts[routed.request.payer] = left > 0 ? left : nil
    guard counts.isEmpty, numbers.capacity > Self.keptCapacity else { return }
    numbers = [:]
    counts = [:]
  }
}
