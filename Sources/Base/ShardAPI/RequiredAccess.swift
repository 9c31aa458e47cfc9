public import Core

/// Who may send a request to a feature. The edge checks it before the request leaves, as it checks a publish.
public enum RequiredAccess: Sendable {
  /// No client, not even an administrator. Only the services of the node send the request.
  case node
  case admin
  /// The permission `backup`, which administrators have too.
  case backup
  /// A client that may subscribe to all of these filters.
  case subscribe([Filter])
  /// A client that may manage this topic, or all topics of this filter.
  case manage(Bytes)
  /// A client with the permission `server` that may manage this topic.
  case server(managing: Bytes)
  /// An administrator, or the user who owns this stored name and may subscribe to the filters. A stored name begins
  /// with its `Owner`.
  case owner(of: Bytes, reading: [Filter], Wording)

  /// The error messages for a client that is not signed in, and for a user who is not the owner.
  public struct Wording: Sendable {
    public let notUser: String
    public let notOwner: String

    public init(notUser: String, notOwner: String) {
      self.notUser = notUser
      self.notOwner = notOwner
    }
  }
}
