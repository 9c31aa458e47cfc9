internal import Core
internal import Gossip
internal import Links
internal import Wire

/// Passes on questions and their answers. It stores nothing: only the event loop that asks knows what is outstanding.
///
/// ```
///   event loop ─▶ first event loop ─ link ─▶ (a broker ─ link ─▶) first event loop ─▶ every event loop, and back
/// ```
extension Peers {
  func route(_ message: QuestionMessage) {
    guard message.receiver != plan.node else {
      for loopIndex in 0..<plan.loopCount where message.isQuestion || loopIndex == message.loop {
        post(.question(message), loopIndex)
      }
      return
    }
    if offer(message, to: message.receiver) { return }
    var message = message
    if message.isQuestion, message.asker == plan.node { message.relay = relay(for: message.number) }
    if let relay = message.relay, relay != plan.node, offer(message, to: relay) { return }
    // Report the failure at once, so that the asker need not wait for its timeout.
    if message.isQuestion { route(message.reply(.failure)) }
  }

  /// Picks a broker to relay a question. Brokers are used in rotation, so that a broker that is cut off from an edge
  /// does not hide that edge from every question.
  private func relay(for number: UInt64) -> NodeID? {
    let brokers = members.filter {
      $0.profile.role.ownsShards && $0.status == .alive && port?.links.isLinked(to: $0.id) == true
    }
    return brokers.isEmpty ? nil : brokers[Int(number % UInt64(brokers.count))].id
  }

  private func offer(_ message: QuestionMessage, to node: NodeID) -> Bool {
    guard let port,
      let link = port.links.link(to: node) ?? port.accepted.all.last(where: { $0.peer.node == node })?.peer.connection
    else { return false }
    return port.accepted.offer(.question(message), bytes: message.contentBytes, on: link)
  }
}
