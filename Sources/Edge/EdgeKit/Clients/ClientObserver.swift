public import Core

/// Observes what all clients of an event loop do. An observer must not call the clients' commands. See
/// `EdgeState.setObserver`.
public protocol ClientObserver: AnyObject {
  func subscribed(_ client: Client, to filters: [Filter])
  func unsubscribed(_ client: Client, from filters: [Filter])
  /// The edge has accepted a message. Its shard can still refuse it.
  func published(_ client: Client, _ message: borrowing NewMessage)
  func delivered(_ record: RecordView, to client: Client)
  /// The record was added to a stream that `count` clients share.
  func delivered(_ record: RecordView, toStreamOf count: Int, isMember: (Client) -> Bool)
  func refused(_ refusal: Refusal)
}
