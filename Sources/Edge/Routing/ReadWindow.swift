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
  /// Further places of each kind, for payers that have none. Without them, a request would wait behind all those of a
  /// payer that fills the window.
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

/// Gives the places of a `ReadWindow` to the requests of a shard, the oldest first.
struct ReadAdmission {
  /// The answer that a request asks for.
  enum Kind {
    /// A page of the log, for a reader that catches up.
    case pageOfReader
    /// Any other page of a reader, such as its last messages or current values.
    case start
    case pageOfFeed, history, list, small

    /// Whether it reads messages for a client, which would rather wait than be refused.
    var isOfReader: Bool { self == .pageOfReader || self == .start || self == .history }

    init(_ request: ShardRequest) {
      switch request.operation {
      case .read where request.ticket.owner == .feed: self = .pageOfFeed
      case .read(let read):
        switch read.start {
        case .after, .earliest, .time: self = .pageOfReader
        case .latest, .last, .current, .values, .topics, .state, .expiry: self = .start
        }
      case .history: self = .history
      case .feature(let feature): self = feature.isBulk ? .list : .small
      case .publish, .unstored, .interest, .owned, .awaitsEndOfEpoch, .withdrawal: self = .small
      }
    }
  }

  private struct Places {
    private var free: Int
    private var spare: Int
    /// Nil if there is a place for each request.
    private var holders: Set<Payer>?
    /// Saves a lookup for each request of one payer's burst.
    private var lastRefused: Payer?

    init(_ count: Int, spare: Int, requests: Int) {
      free = count
      self.spare = spare
      holders = requests > count ? [] : nil
    }

    mutating func take(for payer: Payer) -> Bool {
      if free > 0 {
        free -= 1
      } else {
        guard spare > 0, payer.value != lastRefused?.value, holders?.contains(payer) == false else {
          lastRefused = payer
          return false
        }
        spare -= 1
      }
      holders?.insert(payer)
      return true
    }
  }

  private var pages: Places
  /// For the starts that would otherwise wait for readers that catch up.
  private var overtaking: Places
  private var isBehindCatchingUp = false
  private var histories: Places
  private var lists: Places

  init(_ window: ReadWindow, requests: Int) {
    pages = Places(window.pages, spare: window.spare, requests: requests)
    overtaking = Places(max(1, window.pages / 8), spare: window.spare, requests: requests)
    histories = Places(window.histories, spare: window.spare, requests: requests)
    lists = Places(window.lists, spare: window.spare, requests: requests)
  }

  /// The pages of a feed are still admitted, because live messages wait for them.
  var admitsPagesOfReaders = true
  var hasRefused = false

  /// Takes a place for a request, if it needs one. Returns false if none is left.
  mutating func admit(_ kind: Kind, of payer: Payer) -> Bool {
    switch kind {
    case .pageOfReader:
      isBehindCatchingUp = true
      return admitsPagesOfReaders && pages.take(for: payer)
    case .start:
      return admitsPagesOfReaders && (pages.take(for: payer) || isBehindCatchingUp && overtaking.take(for: payer))
    case .history: return histories.take(for: payer)
    case .list: return lists.take(for: payer)
    // A feed has one read at a time.
    case .pageOfFeed, .small: return true
    }
  }
}
