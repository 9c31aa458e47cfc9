public import Core

/// Rate-limits password guessing. All event loops of a node share one gate, and must get a `Turn` from it before they
/// examine a password in any way.
///
/// A *familiar* password, the one with which this name last signed in from this address, gets its turn immediately. Any
/// other attempt waits until four rates of wrong passwords allow it: per name and address, per name, per network, and
/// per node.
///
/// - An attempt over a limit is delayed instead of refused, because refusing would lock out the user whose password is
///   being guessed.
/// - The gate comes before the credential cache, whose fast answer would tell an attacker which guess is right.
/// - An attempt counts as wrong from its start until `succeeded` is called, because an attacker need not wait for the
///   answer.
public struct PasswordGate: Sendable {
  /// Tells a waiting attempt that its password may now be checked, or that the attempt is refused.
  public struct Turn: Sendable {
    /// The event loop of the client.
    public let loop: UInt32
    public let number: UInt64
    /// False if too many attempts wait, so that this one must be refused without a look at its password.
    public let isGranted: Bool
    fileprivate let isCounted: Bool
  }

  /// A rate limit for wrong passwords. Its state is a single `Instant`, the counter: the time at which all wrong
  /// passwords so far will have been forgotten.
  private struct Rate {
    let perSecond: Int
    let burst: Int

    private var interval: Int64 { 1_000_000_000 / Int64(perSecond) }

    func allows(_ counter: Instant, at now: Instant) -> Bool {
      (counter - now).nanoseconds <= interval * Int64(burst - 1)
    }
    func count(_ counter: inout Instant, at now: Instant) {
      counter = max(counter, now) + TimeSpan(nanoseconds: interval)
    }

    func takeBack(_ counter: inout Instant, at now: Instant) {
      counter.nanoseconds -= interval
      if counter <= now { counter = .zero }
    }
  }

  // Each rate is lower than the next, so that one attacker cannot use up a limit that other clients share.
  private static let perNameAtAddress = Rate(perSecond: 1, burst: 5)
  private static let perName = Rate(perSecond: 2, burst: 20)
  private static let perNetwork = Rate(perSecond: 4, burst: 30)
  /// A check takes 70 ms, so wrong passwords use about half of the checking thread and leave the rest to right ones.
  private static let perNode = Rate(perSecond: 8, burst: 40)
  /// Limits the failed comparisons with a familiar password. The rate is above `perNameAtAddress`, so that an attacker
  /// who waits for each answer cannot use it up.
  private static let perFamiliar = Rate(perSecond: 2, burst: 10)

  public static let maximumWaiting = 1000
  /// The size limit of `familiar`. When it is reached, `familiar` replaces `olderFamiliar`.
  private static let maximumFamiliar = 50_000
  /// Names and networks are mapped to a fixed number of counters by a keyed hash, so invented names take no memory and
  /// evict nothing. Collisions are rare: `perNode` ensures that only a few dozen counters are in use at a time.
  private static let countersPerRate = 1 << 14

  private struct Counter {
    var wrongUntil = Instant.zero
    var waiting = 0
  }

  /// The positions of an attempt's counters.
  private struct Places {
    let nameAtAddress: Int
    let name: Int
    let network: Int

    init(_ attempt: PasswordAttempt) {
      let count = PasswordGate.countersPerRate
      nameAtAddress = Int(attempt.nameAtAddress.number % UInt64(count))
      name = count + Int(attempt.name.number % UInt64(count))
      network = 2 * count + Int(attempt.network.number % UInt64(count))
    }
  }

  private struct Waiter {
    let loop: UInt32
    let number: UInt64
    let places: Places
    let nameAtAddress: CredentialDigest
    let password: CredentialDigest
    /// Whether the password was compared with a familiar one.
    var wasCompared = false

    func turn(isGranted: Bool = true, isCounted: Bool = false) -> Turn {
      Turn(loop: loop, number: number, isGranted: isGranted, isCounted: isCounted)
    }
  }

  /// The password with which a name has last signed in from an address.
  private struct Familiar {
    var password: CredentialDigest
    /// The last wrong password. Devices often repeat an outdated password, which does not count as a new guess.
    var lastWrong: CredentialDigest?
    var wrongUntil = Instant.zero
  }

  private var counters = [Counter](repeating: Counter(), count: 3 * PasswordGate.countersPerRate)
  private var nodeCounter = Instant.zero
  /// In the order of their arrival.
  private var waiters: [Waiter] = []
  private var familiar: [CredentialDigest: Familiar] = [:]
  private var olderFamiliar: [CredentialDigest: Familiar] = [:]
  private var lastNumber: UInt64 = 0

  public init() {}

  /// Adds an attempt. Returns its number, and the attempts that may proceed now: usually just this one.
  public mutating func add(_ attempt: PasswordAttempt, on loop: UInt32, at now: Instant) -> (
    number: UInt64, turns: [Turn]
  ) {
    lastNumber += 1
    let number = lastNumber
    var waiter = Waiter(
      loop: loop, number: number, places: Places(attempt), nameAtAddress: attempt.nameAtAddress,
      password: attempt.password)
    if isFamiliar(&waiter, at: now) { return (number, [waiter.turn()]) }
    waiters.append(waiter)
    countWaiting(waiter.places, by: 1)
    var turns = advance(at: now)
    if waiters.count > Self.maximumWaiting {
      // Refuse the newest attempt of the network with the most waiting attempts, so that an attacker cannot push other
      // clients out of the queue.
      var index = 0
      for other in waiters.indices where crowd(other) >= crowd(index) { index = other }
      turns.append(removeWaiter(at: index).turn(isGranted: false))
    }
    return (number, turns)
  }

  /// Returns the turns that begin now. Call it every second while attempts wait.
  public mutating func advance(at now: Instant) -> [Turn] {
    var turns: [Turn] = []
    while Self.perNode.allows(nodeCounter, at: now), let index = nextWaiter(at: now) {
      let waiter = removeWaiter(at: index)
      Self.perNameAtAddress.count(&counters[waiter.places.nameAtAddress].wrongUntil, at: now)
      Self.perName.count(&counters[waiter.places.name].wrongUntil, at: now)
      Self.perNetwork.count(&counters[waiter.places.network].wrongUntil, at: now)
      Self.perNode.count(&nodeCounter, at: now)
      turns.append(waiter.turn(isCounted: true))
    }
    return turns
  }

  /// The password was right. Returns the turns that begin now.
  public mutating func succeeded(_ attempt: PasswordAttempt, in turn: Turn, at now: Instant) -> [Turn] {
    guard turn.isCounted else { return [] }
    let places = Places(attempt)
    Self.perNameAtAddress.takeBack(&counters[places.nameAtAddress].wrongUntil, at: now)
    Self.perName.takeBack(&counters[places.name].wrongUntil, at: now)
    Self.perNetwork.takeBack(&counters[places.network].wrongUntil, at: now)
    Self.perNode.takeBack(&nodeCounter, at: now)
    var entry = familiarEntry(attempt.nameAtAddress) ?? Familiar(password: attempt.password)
    entry.password = attempt.password
    store(entry, attempt.nameAtAddress)
    // A client often opens many connections at once. Their password is now familiar, so they need not wait.
    var turns: [Turn] = []
    var remaining: [Waiter] = []
    for var waiter in waiters {
      if waiter.nameAtAddress == attempt.nameAtAddress, !waiter.wasCompared, isFamiliar(&waiter, at: now) {
        countWaiting(waiter.places, by: -1)
        turns.append(waiter.turn())
      } else {
        remaining.append(waiter)
      }
    }
    waiters = remaining
    return turns + advance(at: now)
  }

  /// Records that the password was wrong. If it was the familiar password, it loses that status.
  public mutating func failed(_ attempt: PasswordAttempt) {
    guard familiarEntry(attempt.nameAtAddress)?.password == attempt.password else { return }
    familiar[attempt.nameAtAddress] = nil
    olderFamiliar[attempt.nameAtAddress] = nil
  }

  /// Removes the attempts of clients that no longer wait.
  public mutating func remove(_ numbers: Set<UInt64>) {
    for waiter in waiters where numbers.contains(waiter.number) { countWaiting(waiter.places, by: -1) }
    waiters.removeAll { numbers.contains($0.number) }
  }

  // MARK: Waiting

  /// Chooses the next attempt among those that the rates allow. The network with the fewest recent wrong passwords goes
  /// first, and within a network the name and address with the fewest.
  private func nextWaiter(at now: Instant) -> Int? {
    var best: (index: Int, rank: (Instant, Instant))?
    for index in waiters.indices {
      let places = waiters[index].places
      let rank = (counters[places.network].wrongUntil, counters[places.nameAtAddress].wrongUntil)
      guard Self.perNetwork.allows(rank.0, at: now), Self.perNameAtAddress.allows(rank.1, at: now),
        Self.perName.allows(counters[places.name].wrongUntil, at: now)
      else { continue }
      if let best, best.rank <= rank { continue }
      best = (index, rank)
    }
    return best?.index
  }

  /// How many attempts wait from the same network, and for the same name from the same address.
  private func crowd(_ index: Int) -> (Int, Int) {
    (counters[waiters[index].places.network].waiting, counters[waiters[index].places.nameAtAddress].waiting)
  }

  private mutating func countWaiting(_ places: Places, by change: Int) {
    counters[places.network].waiting += change
    counters[places.nameAtAddress].waiting += change
  }

  private mutating func removeWaiter(at index: Int) -> Waiter {
    let waiter = waiters.remove(at: index)
    countWaiting(waiter.places, by: -1)
    return waiter
  }

  // MARK: Familiar passwords

  /// Compares the password with the familiar one, unless that was done too often. A client cannot tell whether a wrong
  /// password was compared.
  private mutating func isFamiliar(_ waiter: inout Waiter, at now: Instant) -> Bool {
    guard var entry = familiarEntry(waiter.nameAtAddress), Self.perFamiliar.allows(entry.wrongUntil, at: now) else {
      return false
    }
    waiter.wasCompared = true
    if waiter.password != entry.password, waiter.password != entry.lastWrong {
      entry.lastWrong = waiter.password
      Self.perFamiliar.count(&entry.wrongUntil, at: now)
    }
    store(entry, waiter.nameAtAddress)
    return waiter.password == entry.password
  }

  private func familiarEntry(_ key: CredentialDigest) -> Familiar? { familiar[key] ?? olderFamiliar[key] }

  private mutating func store(_ entry: Familiar, _ key: CredentialDigest) {
    if familiar.count >= Self.maximumFamiliar { olderFamiliar = exchange(&familiar, with: [:]) }
    familiar[key] = entry
  }
}

/// Gives all event loops of a node exclusive access, one at a time, to the node's `PasswordGate`.
public protocol SharedPasswordGate: AnyObject {
  /// The secret key for the hashes in `PasswordAttempt`.
  var key: Bytes { get }
  func update<Result: Sendable>(_ change: (inout PasswordGate) -> Result) -> Result
}
