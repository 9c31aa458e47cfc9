/// How many requests with large answers a router has in progress for one shard. The others wait in the router, where they need little memory.
///
/// Each kind has its own number, so that one cannot delay another. With answers of the usual maximum size, pages and histories each take 64 MiB.
public struct ReadWindow: Sendable {
  public var pages = 256
  public var histories = 8
  /// The bulk requests of features, such as lists.
  public var lists = 64

  public init() {}

  /// The window while the link is full. The broker would read more pages only to refuse them.
  var narrowed: ReadWindow {
    var window = self
    (window.pages, window.histories) = (max(1, pages / 8), max(1, histories / 8))
    return window
  }

  /// Takes a place for the request, if it needs one. Returns false if none is left.
  mutating func admit(_ request: ShardRequest) -> Bool {
    func take(_ places: inout Int) -> Bool {
      places -= 1
      return places >= 0
    }
    return switch request.operation {
    case .read: take(&pages)
    case .history: take(&histories)
    case .feature(let request): !request.isBulk || take(&lists)
    case .publish, .unstored, .interest, .owned: true
    }
  }
}
