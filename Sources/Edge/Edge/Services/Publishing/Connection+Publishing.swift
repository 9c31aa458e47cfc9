internal import Core
internal import Feeds
internal import HTTP
internal import Security

extension Connection {
  /// Publishes a message of the client. The client's protocol receives the result in `publishFinished`, with the returned number.
  func publish(_ event: EventDraft) -> UInt32 {
    let number = edge.requestNumbers.next()
    edge.publishing.enqueue(event, sender: sender(of: event), owner: owner, edge.ticket(number, of: self))
    return number
  }

  /// The name with which the message is stamped; empty if it gets none.
  func sender(of event: EventDraft) -> Bytes {
    var topic = event.topic
    return topic.withUTF8 { access.sender(on: UnsafeRawBufferPointer($0)) }
  }

  /// Returns why the client may not publish this message, or nil.
  func refusal(of event: EventDraft) -> Problem? {
    if event.topic.utf8.first == UInt8(ascii: "$") {
      return Problem(.forbidden, "Topics that begin with '$' are reserved for the system. Publish to another topic.")
    }
    return access.permissions.allows(.publish, event.topic) ? nil : accessProblem("You may not publish to this topic.")
  }
}
