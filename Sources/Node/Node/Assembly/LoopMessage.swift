internal import Access
internal import Broker
internal import Core
internal import EdgeKit
internal import Hosting
internal import Links
internal import Replica
internal import ShardAPI
internal import Wire

/// A message for an event loop of this node from another thread.
enum LoopMessage: Sendable {
  case broker(BrokerMessage)
  case localReplies([ShardReply])
  /// Replies to this event loop's edge from a broker, which can be this node itself.
  case brokerReplies([ShardReply], from: NodeID)
  /// Unstored messages for this event loop's edge were dropped while the event loop was stalled.
  case unstoredDropped
  /// The link to a broker has opened or closed.
  case brokerLink(NodeID, isUp: Bool)
  /// The offset between the cluster's time and monotonic time, in milliseconds, and whether entries may get this time.
  case setTime(offset: Int64, isUsable: Bool, doubtedSince: WallTime?)
  /// For another node. The first event loop sends them.
  case toPeer(NodeID, [NodeMessage])
  /// A request of an event loop of another node, for a shard of this event loop.
  case remoteRequest(ShardID, ShardRequest, AcceptedLink)
  /// For the event loops of other nodes, whose links this event loop has.
  case toRemoteEdges([AddressedReply])
  /// From the first event loop to the one that has a link.
  indirect case linkOrder(AcceptedLink, LinkOrder)
  /// From the event loop that has a link to the first one.
  indirect case linkReceived(AcceptedLink, NodeMessage)
  indirect case linkIssue(LinkIssue)
  case linkEnded(AcceptedLink)
  /// The addresses that the names in `--join` resolve to, and the errors for names that do not resolve.
  case joinAddresses([SocketAddress], [String])
  /// Every shard of every event loop is open: start to accept clients.
  case startServing
  /// Another event loop requests this event loop's report.
  indirect case requestReport(ResponseTicket, withGauges: Bool)
  indirect case report(LoopReport, ResponseTicket)
  /// A `ClusterQuestion` or an answer: on its way through the first event loop, and at its destination.
  indirect case routeQuestion(QuestionMessage)
  indirect case question(QuestionMessage)
  /// Refuse new connections, ask clients to reconnect elsewhere, spread over this time, and transfer leaderships.
  case drain(over: TimeSpan)
  /// Ask clients to reconnect elsewhere, spread over this time, and transfer leaderships. Keep accepting connections,
  /// and keep the shards.
  case handOff(over: TimeSpan)
  case resume
  /// An operator's command for a node, sent to the first event loop, and the result.
  indirect case adminCommand(AdminCommand, String, ResponseTicket)
  indirect case adminResult(ResponseTicket, Result<Bytes, Problem>)
  /// The rules, revocations or devices in `SharedAccess` have changed.
  case accessChanged
  /// `NodePlan.missingRules` has changed.
  case rulesDemandChanged
  /// `NodePlan.settings` has a newer version.
  case settingsChanged
  /// `NodePlan.shardMap` has a newer version.
  case shardMapChanged
  /// The data directory has this, or why not.
  indirect case stateSaved(ClusterKnowledge, problem: String?)
  /// The result of a check with this number.
  indirect case credentialsChecked(UInt32, CredentialResult)
  /// A password that waited may be tried now.
  indirect case passwordTurn(PasswordGate.Turn)
  /// For the first event loop: this node has become the leader of a shard.
  case announceLeadership(ShardID)
  /// Stop: disconnect the clients and close the shards.
  case close
}
