internal import Core
internal import JSON

/// A protocol whose clients are told whether they have entered a topic.
protocol PresenceConfirming: ClientProtocol {
  func presenceConfirmed(_ membership: ConnectionPresence.Membership, _ connection: Connection)
  func presenceRejected(_ membership: ConnectionPresence.Membership, _ detail: String, _ connection: Connection)
}

extension Connection {
  /// Clients of other protocols receive a notice like those about the members.
  func rejectPresence(_ membership: ConnectionPresence.Membership, _ detail: String) {
    if let client = client as? any PresenceConfirming { return client.presenceRejected(membership, detail, self) }
    var body = ByteBuffer(capacity: 256)
    body.append("\"topic\":")
    body.append(jsonBytes: membership.topic.bytes)
    body.append(",\"code\":\"presence-full\",\"detail\":")
    body.append(jsonText: detail)
    notify(.presence(body.freeze()))
  }
}
