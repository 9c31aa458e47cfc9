internal import Core
internal import ShardAPI

/// How many requests with large answers a router has in progress for one shard. The others wait in the router, where
/// they need little memory.
///
/// Each kind has its own number, so that one cannot delay another. With answers of the usual maximum size, pages and
/// histories each take 64 MiB.
public struct ReadWindow: Sendable {
  public var pages = 256
  public var histories = 8
  /// The bulk requests of features, such as lists.
  public var lists = 64
  /// Extra places of each kind, for accounts that have no request in progress. Without them, a request would wait until
  /// a slow read of another account has ended.
  public var spare = 16

  public init() {}

  /// The window while the link is full. The broker would read more pages only to refuse them.
  var narrowed: ReadWindow {
    var window = self
    window.pages = max(1, pages / 8)
    window.histories = max(1, histories / 8)
    window.spare = spare / 8
    return window
  }
}

/// Assigns the places of a `ReadWindow` to the requests of a shard, round-robin by account.
struct ReadAdmission {
  /// The answer that a request asks for.
  enum Kind: Int, CaseIterable {
    /// A page of the log, for a reader that catches up.
    case pageOfReader
    /// Any other page of a reader, such as its last messages or current values.
    case start
    case pageOfFeed, history, list, small

    /// Whether it reads messages for a client, which would rather wait than be refused.
    var isOfReader: Bool { self == .pageOfReader || self == .start || self == .history }

    /// A feed has one read at a time, and live messages wait for it.
    var needsPlace: Bool { self != .pageOfFeed && self != .small }

    init(_ request: ShardRequest) {
      switch request.operation {
      case .read where request.ticket.owner == .feed: self = .pageOfFeed
      case .read(let read):
        switch read.start {
        case .after, .earliest, .time: self = .pageOfReader
        // The router joins all pages of such a reply in its memory, as it does for a history.
        case .last where read.maximumBytes > HistoryRequest.pageBytes: self = .history
        case .latest, .last, .current, .values, .topics, .state, .expiry, .entries: self = .start
        }
      case .history: self = .history
      case .feature(let feature): self = feature.isBulk ? .list : .small
      case .publish, .unstored, .interest, .owned, .awaitsEndOfEpoch, .withdrawal: self = .small
      }
    }
  }

  /// For each kind, the numbers of the requests that wait.
  private var lines = Kind.allCases.map { _ in FairQueue<AccountID, Int>() }

  var waitingCount: Int { lines.reduce(0) { $0 + $1.count } }

  mutating func add(_ number: Int, _ kind: Kind, of account: AccountID) {
    lines[kind.rawValue].append(number, for: account)
  }

  /// Adds a request that must be sent again. It has already waited for its turn, so it does not go to the end.
  mutating func putBack(_ number: Int, _ kind: Kind, of account: AccountID) {
    lines[kind.rawValue].putBack(number, for: account)
  }

  mutating func keep(where isWaiting: (Int) -> Bool) {
    for index in lines.indices { lines[index].keep(where: isWaiting) }
  }

  /// Fills the free places. `holders` has the account of each request in progress, by kind. `admit` gets the number of
  /// a request, and returns its account, or nil if the request has ended meanwhile.
  mutating func fill(
    _ window: ReadWindow, holders: [[AccountID]], arePagesPaused: Bool, admit: (Int) -> AccountID?
  ) {
    var holders = holders
    for kind in Kind.allCases where !lines[kind.rawValue].isEmpty {
      let index = kind.rawValue
      let places: Int
      switch kind {
      case .pageOfReader where arePagesPaused, .start where arePagesPaused, .pageOfFeed, .small: continue
      case .pageOfReader: places = window.pages - holders[Kind.start.rawValue].count
      // Some places are reserved for starts, so that a new subscriber does not wait for the subscribers that catch up.
      case .start: places = max(1, window.pages / 8, window.pages - holders[Kind.pageOfReader.rawValue].count)
      case .history: places = window.histories
      case .list: places = window.lists
      }
      while holders[index].count < places, let number = lines[index].popFirst() {
        if let account = admit(number) { holders[index].append(account) }
      }
      guard !lines[index].isEmpty else { continue }
      var served = Set(holders[index])
      while holders[index].count < places + window.spare,
        let number = lines[index].popFirst(ofOwnerWhere: { !served.contains($0) })
      {
        guard let account = admit(number) else { continue }
        holders[index].append(account)
        served.insert(account)
      }
    }
  }
}
