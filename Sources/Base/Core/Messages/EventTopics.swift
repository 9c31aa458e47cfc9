/// The topics on which nodes store events for administrators.
public enum EventTopics {
  /// The audit log: refusals, changed rules and the commands of administrators.
  public static let access = "$tidings/access"
  /// Connects and disconnects.
  public static let clients = "$tidings/clients"
  /// The dead-letter queue.
  public static let failures = "$tidings/failures"

  public static let all = [access, clients, failures].map { Filter(Topic(trusting: Bytes($0))) }
}
