import Foundation

/// What a ``StreamReader`` hands on.
enum Delivery: Sendable {
  case item(Item)
  /// The notices `tidings.live` and `tidings.presence`.
  case live
  case presence(Data)
  /// A stream for members goes on without this room.
  case lost(Topic, TidingsError)
}

/// Holds what a stream has brought until the application takes it.
struct Inbox {
  static let maximumCount = 1_000
  static let maximumBytes = 4 << 20

  /// The place after the last delivery that was taken.
  private(set) var place = Place()
  private var waiting: ArraySlice<(delivery: Delivery?, size: Int, place: Place)> = []
  private var bytes = 0

  var isEmpty: Bool { waiting.isEmpty }
  /// Whether the reader should stop. The node's log has the rest.
  var isFull: Bool { waiting.count >= Self.maximumCount || bytes >= Self.maximumBytes }

  mutating func add(_ delivery: Delivery, size: Int = 0, place: Place) {
    waiting.append((delivery, size, place))
    bytes += size
  }

  /// Moves the place that follows everything in the inbox.
  mutating func advance(to next: Place) {
    if isEmpty { place = next } else { waiting[waiting.endIndex - 1].place = next }
  }

  mutating func take() -> Delivery? {
    guard let first = waiting.first else { return nil }
    // A slice keeps the elements that it has dropped.
    waiting[waiting.startIndex].delivery = nil
    waiting.removeFirst()
    bytes -= first.size
    place = first.place
    return first.delivery
  }

  mutating func removeItems(where isUnwanted: (Item) -> Bool) {
    waiting.removeAll { if case .item(let item) = $0.delivery { isUnwanted(item) } else { false } }
    bytes = waiting.reduce(0) { $0 + $1.size }
  }

  mutating func removeAll() { (waiting, bytes) = ([], 0) }
}
