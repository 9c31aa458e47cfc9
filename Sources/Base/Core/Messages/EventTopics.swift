/// The topics on which nodes store events for administrators.
public enum EventTopics {
  /// The audit log: refusals, changed rules and the commands of administrators.
  public static let access = "$tidings/access"
  /// Connects and disconnects.
  public static let clients = "$tidings/clients"
  /// The dead-letter queue.
  public static let failures = "$tidings/failures"

  public static let all = [access, clients, failures].map { Filter(Topic(trusting: Bytes($0))) }

  /// The joins and leaves of `rooms/7` are on `$tidings/presence/rooms/7`. These topics are not in `all` and have no
  /// retention rule of their own, because their messages are limited like the other announcements of rosters.
  public static let presencePrefix = "$tidings/presence/"
  public static let presence = try! Filter(presencePrefix + "#")
}
