public import Core

/// Who may send a request to a feature. The edge checks it before the request leaves, as it checks a publish.
public enum RequiredAccess: Sendable {
  /// No client, not even an administrator. Only the services of the node send the request.
  case node
  case admin
  /// A client that may subscribe to all of these filters.
  case subscribe([Filter])
  /// A client that may manage this topic, or all topics of this filter.
  case manage(Bytes)
  /// A client with the permission `server` that may manage this topic.
  case server(managing: Bytes)
  /// An administrator, or the user whose `Owner` begins this stored name, if it may subscribe to the filters.
  case owner(of: Bytes, reading: [Filter], Wording)

  /// How refusals speak of what users own.
  public struct Wording: Sendable {
    public let notUser: String
    public let notOwner: String

    public init(notUser: String, notOwner: String) {
      self.notUser = notUser
      self.notOwner = notOwner
    }
  }
}
