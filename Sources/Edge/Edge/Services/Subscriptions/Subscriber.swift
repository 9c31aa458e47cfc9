internal import Core
internal import Feeds
internal import Reading

/// A client that subscribes and unsubscribes while it is connected. It gives commands to `Subscriptions`, and receives events.
protocol Subscriber: AnyObject {
  /// Memory for `Subscriptions`. It is here, so that connections of other protocols need none.
  var storedCursors: CompactCursors { get set }
  /// Whether each subscription keeps its name, and ends when its topics are closed. Otherwise the subscriptions are a set of filters, and a name only
  /// identifies `started`.
  var namesSubscriptions: Bool { get }
  /// The shared stream that the client can join with its current subscriptions, or `individual`.
  var format: EventFormat { get }
  /// Filters that the protocol serves itself. They are revoked like the others.
  var otherFilters: [Filter] { get }

  /// Whether messages may be read for the client now. When that changes, it calls `ReadingService.scheduleReader`.
  func canRead(_ connection: Connection) -> Bool
  func handle(_ event: SubscriptionEvent, _ connection: Connection)
}

extension Subscriber {
  var otherFilters: [Filter] { [] }
  func canRead(_ connection: Connection) -> Bool { true }
}

enum SubscriptionEvent {
  /// The starts of these subscriptions are known. Their messages follow.
  case started([Reader.SubscriptionCursor], Reader)
  /// Some messages no longer exist, or a cursor is not valid here.
  case gap(SubscriptionGap, Reader)
  /// No subscription is behind: the client has joined a shared stream, or has no subscriptions left.
  case caughtUp
  /// The client no longer receives a shared stream, nor its heartbeats.
  case leftStream
  /// The subscription has ended, because all its topics are closed.
  case closed(String)
  /// The client may no longer receive these filters. Its other ones continue.
  case revoked([Filter])
  /// A read has failed. `ReadingService.scheduleReader` repeats it.
  case failed(ShardError)
  /// The budget of the user does not cover the subscriptions. Nothing is delivered.
  case overBudget
}

enum SubscriptionRefusal {
  case forbidden(Problem)
  case nameInUse
  /// A limit or a budget.
  case tooMany(Problem)
}
