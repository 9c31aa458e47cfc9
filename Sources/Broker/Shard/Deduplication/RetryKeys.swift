internal import Core

/// Deduplicates the messages that an edge sends again after a failure, by remembering their `EdgeKey`s.
///
/// An edge numbers its messages in ascending order. So one comparison with the edge's highest number identifies a new
/// message, and only a repeated message needs a search. Nothing is hashed. The keys of one batch usually share a single
/// `Run`.
struct RetryKeys {
  typealias Key = (edge: UInt64, number: UInt64)
  typealias Use = IdempotencyKeys.Use

  /// Keys of one edge with ascending numbers, consecutive offsets and the same time. They are removed together.
  struct Run {
    /// The numbers of a run differ by less than this.
    static var span: UInt64 { 64 }

    let number: UInt64
    let first: Use
    /// One bit for each number from `number` on. Those that are missing went to other shards.
    private(set) var members: UInt64 = 1
    private(set) var count: UInt8 = 1

    init(_ number: UInt64, _ use: Use) {
      self.number = number
      first = use
    }

    init?(_ number: UInt64, _ use: Use, members: UInt64) {
      self.init(number, use)
      self.members = members
      count = UInt8(members.nonzeroBitCount)
      guard members & 1 == 1, lastNumber >= number else { return nil }
    }

    var lastNumber: UInt64 { number &+ UInt64(63 &- members.leadingZeroBitCount) }
    var last: Use { use(at: Int(count) - 1) }

    private func use(at index: Int) -> Use {
      Use(offset: Offset(first.offset.value &+ UInt64(index)), time: first.time)
    }

    @inline(__always) func use(_ wanted: UInt64) -> Use? {
      let distance = wanted &- number
      guard distance < Self.span, members &>> distance & 1 == 1 else { return nil }
      return use(at: (members & (1 &<< distance &- 1)).nonzeroBitCount)
    }

    /// Returns false if the key does not continue the run.
    @inline(__always) mutating func append(_ next: UInt64, _ nextUse: Use) -> Bool {
      guard next > lastNumber, next - number < Self.span, nextUse == use(at: Int(count)) else { return false }
      members |= 1 &<< (next - number)
      count += 1
      return true
    }
  }

  /// The highest number of an edge whose key was removed, and the time of its message.
  struct Forgotten {
    let edge: UInt64
    let number: UInt64
    let time: WallTime
  }

  private struct Source {
    let edge: UInt64
    /// Sorted by their first number. A message that came late can lie between the numbers of another run.
    var runs = Queue<Run>()
    /// No number in `runs` is higher.
    var highest: UInt64 = 0
    var forgotten: Forgotten?

    @inline(__always) mutating func insert(_ run: Run) {
      if run.number > highest {
        runs.append(run)
      } else {
        runs.insert(run, at: runs.lowerBound { $0.number < run.number })
      }
      highest = max(highest, run.lastNumber)
    }
  }

  /// The run that can still grow. It is not in `sources` yet. `isHighest` means that its edge has no higher numbers
  /// there.
  private var newest: (edge: UInt64, run: Run, isHighest: Bool)?
  /// Sorted by edge.
  private var sources: [Source] = []
  /// The edge of each run, oldest run first. Eviction takes the next edge from this queue and removes that edge's
  /// lowest run.
  private var order = Queue<UInt64>()
  private(set) var count = 0

  var runCount: Int { order.count + (newest == nil ? 0 : 1) }

  @inline(__always) private func index(of edge: UInt64) -> Int {
    sources.withUnsafeBufferPointer { sources in
      var low = 0
      var high = sources.count
      while low < high {
        let middle = (low + high) / 2
        if sources[middle].edge < edge { low = middle + 1 } else { high = middle }
      }
      return low
    }
  }

  /// Whether the number is higher than all ones of its edge in `sources`.
  @inline(__always) private func isAboveSources(_ key: Key) -> Bool {
    if let newest, newest.edge == key.edge, newest.isHighest, key.number > newest.run.number { return true }
    let index = index(of: key.edge)
    return index == sources.count || sources[index].edge != key.edge || key.number > sources[index].highest
  }

  @inline(__always) func use(_ key: Key) -> Use? {
    if let newest, newest.edge == key.edge, let use = newest.run.use(key.number) { return use }
    return isAboveSources(key) ? nil : search(key)
  }

  /// Whether the key may have been evicted. Such a message must not be stored. Otherwise other publishers could cause
  /// duplicates by sending many messages between two attempts of an edge.
  @inline(__always) func isForgotten(_ key: Key) -> Bool {
    guard !isAboveSources(key), let forgotten = sources[index(of: key.edge)].forgotten else { return false }
    return key.number <= forgotten.number
  }

  var allForgotten: [Forgotten] { sources.compactMap(\.forgotten) }

  mutating func note(_ forgotten: Forgotten) {
    let index = findOrAddSource(forgotten.edge)
    guard forgotten.number >= (sources[index].forgotten?.number ?? 0) else { return }
    sources[index].forgotten = forgotten
    sources[index].highest = max(sources[index].highest, forgotten.number)
  }

  private mutating func findOrAddSource(_ edge: UInt64) -> Int {
    let index = index(of: edge)
    if index == sources.count || sources[index].edge != edge { sources.insert(Source(edge: edge), at: index) }
    return index
  }

  private func search(_ key: Key) -> Use? {
    let runs = sources[index(of: key.edge)].runs
    var position = runs.lowerBound { $0.number <= key.number } - 1
    while position >= 0, key.number - runs[position].number < Run.span {
      if let use = runs[position].use(key.number) { return use }
      position -= 1
    }
    return nil
  }

  /// Inserts a key. A known key keeps its first use. Returns true if the key only extended the newest run.
  @discardableResult @inline(__always) mutating func insert(_ key: Key, _ use: Use) -> Bool {
    guard self.use(key) == nil else { return false }
    count += 1
    if newest?.edge == key.edge, newest?.run.append(key.number, use) == true { return true }
    begin(Run(key.number, use), of: key.edge)
    return false
  }

  /// Adds the next run of a snapshot.
  mutating func restore(_ run: Run, of edge: UInt64) {
    count += Int(run.count)
    begin(run, of: edge)
  }

  private mutating func begin(_ next: Run, of nextEdge: UInt64) {
    if let (edge, run, _) = newest.take() {
      let known = sources.count
      let index = findOrAddSource(edge)
      sources[index].insert(run)
      order.append(edge)
      if sources.count > known { removeIdleEdges(at: next.first.time) }
    }
    newest = (nextEdge, next, isAboveSources((nextEdge, next.number)))
  }

  /// Forgets the edges whose last message is too old for a retry. An edge has a new number after each restart, so the
  /// list would otherwise grow for ever. It is enough to do this when a source is added or runs empty.
  private mutating func removeIdleEdges(at now: WallTime) {
    sources.removeAll { source in
      guard source.runs.isEmpty, let time = source.forgotten?.time else { return false }
      return !IdempotencyKeys.edgeLimits.isValid(Use(offset: .zero, time: time), at: now)
    }
  }

  /// Removes the oldest run while `isUnwanted` is true for the number of keys that would remain, and for the run's last
  /// use, or while there are more than `runs`.
  @inline(__always) mutating func removeOldest(beyond runs: Int = .max, while isUnwanted: (Int, Use) -> Bool) {
    func remove(_ run: Run, of edge: UInt64) -> Bool {
      guard order.count >= runs || isUnwanted(count - Int(run.count), run.last) else { return false }
      count -= Int(run.count)
      note(Forgotten(edge: edge, number: run.lastNumber, time: run.first.time))
      return true
    }
    while let edge = order.first {
      let index = index(of: edge)
      guard remove(sources[index].runs[0], of: edge) else { return }
      order.removeFirst()
      sources[index].runs.removeFirst()
    }
    if let (edge, run, _) = newest, remove(run, of: edge) {
      newest = nil
      removeIdleEdges(at: run.first.time)
    }
  }

  /// Removes the keys up to `offset`, except for the two newest runs. The gate calls this after each commit, and would
  /// otherwise free the queue of a busy edge only to allocate it again.
  mutating func removeOlder(upTo offset: Offset) {
    let kept = Int(newest?.run.count ?? 0)
    removeOldest { remaining, use in remaining > kept && use.offset <= offset }
  }

  /// Visits all runs. Restoring them in this order gives the same value again.
  func visitAll(_ body: (Run, _ edge: UInt64) -> Void) {
    var visited = [Int](repeating: 0, count: sources.count)
    for position in 0..<order.count {
      let index = index(of: order[position])
      body(sources[index].runs[visited[index]], sources[index].edge)
      visited[index] += 1
    }
    if let newest { body(newest.run, newest.edge) }
  }
}

extension RetryKeys: StateTable {
  var memory: Int { 64 * runCount }
}
