internal import Core
internal import Feeds
internal import Reading

/// What happens to a connection.
enum ClientEvent {
  case started
  /// Everything that has arrived has been passed to `receive`.
  case inputHandled
  /// The client has received all output, and accepts more.
  case outputSent
  case timer
  /// A request to a consumer begins or ends. Some protocols process no input in between.
  case waiting(Bool)
  /// The live stream that a request waits for was interrupted, so messages may be missing in it.
  case streamInterrupted
  /// The members of a JSON object that describes who is present.
  case presence(Bytes)

  /// The answer to the client's credentials, if `AccessService.signIn` could not give it immediately.
  case signedIn(SignInResult)
  /// The client's credentials expire soon.
  case accessExpires(at: WallTime)
  /// The client may no longer do what it is doing.
  case accessEnded(AccessEnd)
  /// A second has passed in which the client had to wait because it had published too much.
  case mayPublishAgain

  /// The client should connect to another node.
  case drain
  /// The client sends nothing more.
  case inputEnded
  /// The client has closed the connection completely.
  case disconnected
  /// Nothing can be sent or received any longer.
  case socketFailed
  /// The connection closes when its output is sent. The protocol appends what must come last.
  case closing
  /// The connection ends. Its subscriptions still exist.
  case ended
}

/// What happens to the reader of a request, or of a client with a single subscription.
enum ReadEvent {
  /// Messages may follow. If the reader `isResolved`, the client can be told its start. This can repeat.
  case mayStart
  /// Some messages no longer exist, or the cursor is not valid here.
  case gap(SubscriptionGap)
  /// The reader has delivered everything that exists.
  case caughtUp
  /// The response accepts no more messages.
  case responseFull
  case failed(ShardError)
}

extension Connection {
  @inline(__always) func notify(_ event: ClientEvent) { client.handle(event, self) }
  @inline(__always) func notify(_ event: ReadEvent, of reader: Reader) { client.handle(event, of: reader, self) }

  /// Ends the connection if it cannot or may not continue, and ignores all other events.
  @inline(__always) func handleByDefault(_ event: ClientEvent) {
    switch event {
    case .inputEnded, .socketFailed: edge.close(self)
    case .drain, .accessEnded: edge.closeWhenSent(self)
    default: break
    }
  }

  /// A client that is not told about a gap is disconnected, so that it misses nothing unnoticed.
  func handleByDefault(_ event: ReadEvent, of reader: Reader) {
    switch event {
    case .caughtUp: edge.reading.park(reader, self)
    case .gap, .failed: edge.closeWhenSent(self)
    case .mayStart, .responseFull: break
    }
  }
}
