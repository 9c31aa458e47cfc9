internal import Clocks
internal import Core
internal import Edge
internal import GroupLogs
internal import Journal
internal import Raft
internal import Replica
internal import Sessions
internal import Reading

/// A deliberate bug that the simulation must detect. `tidings-lab sim --plant` adds one by its raw value. The fault options of the modules,
/// such as `RaftFaults`, describe what each bug does.
public enum PlantedFault: String, CaseIterable, Sendable {
  case syncDropped = "sync-dropped"
  case acknowledgedEarly = "acknowledged-before-commit"
  case acknowledgedBeforeDurable = "acknowledged-before-durable"
  case voteNotSaved = "vote-not-saved"
  case conflictNotTruncated = "log-not-truncated"
  case snapshotPositionForgotten = "snapshot-without-position"
  case resumedOneTooLow = "resumed-one-too-low"
  case resumedOneTooHigh = "resumed-one-too-high"
  case feedLiveTooLow = "feed-live-too-low"
  case keysForgotten = "keys-lost-on-leader-change"
  case cursorFoldedWrongly = "cursor-folded-wrongly"
  case tornTailIsDamage = "torn-tail-taken-for-damage"
  case damageIsTornTail = "damage-taken-for-torn-tail"
  case damagedRoundIsIncomplete = "damaged-round-taken-for-torn"
  case logResetEarly = "group-log-reset-before-sync"
  case lastRoundSkipped = "last-round-not-replayed"
  case missingLogIgnored = "missing-group-log-ignored"
  case doubtForgotten = "doubt-forgotten-at-restart"
  case unsyncedLogVotedWith = "unsynced-log-voted-with"
  case staleLogElected = "stale-log-elected"
  case jointMajorityForgotten = "joint-majority-forgotten"
  case savedEarly = "save-acknowledged-before-commit"
  case answeredBeforeSaved = "told-before-saved"
  case publishedBeforeSaved = "published-before-saved"
  case numbersNotSaved = "unreleased-not-saved"
  case epochIgnored = "epoch-ignored"
  case willForgotten = "will-forgotten"
  case willKeysRenewed = "will-under-new-keys"
  case newerIsDamage = "newer-format-taken-for-damage"
  case replacedReplicaCounted = "replaced-replica-counted"
  case safeTooEarly = "safe-too-early"
  case jumpBelieved = "clock-jump-believed"
  case minorityOutvotes = "minority-of-clocks-outvotes"
  case timeStandsStill = "time-stands-still"
  case onlyOneLoopCorrected = "time-told-to-one-event-loop"
  case claimsGranted = "every-claim-granted"
  case groupAnsweredEarly = "group-answered-before-commit"
  case lostEdgeMessagesAcknowledged = "dead-edge-taken-for-done"
  case joinedEarly = "joined-one-too-early"
  case joinedLate = "joined-one-too-late"
  case cursorTooFar = "cursor-one-too-far"
  case gapsNotReported = "gap-not-reported"
  case receivedSentAgain = "received-sent-again"
  case currentValuesTooOld = "old-current-values"
  case longPollsConfused = "long-polls-confused"
  case partRepeated = "part-of-message-repeated"
  case deadEdgePresent = "dead-edge-present"
  case producersForgotten = "producers-lost-on-leader-change"
  case erasedTooMuch = "other-messages-erased"

  func plant(in plan: inout SimulationPlan) {
    switch self {
    case .syncDropped: plan.skipsSyncs = true
    case .acknowledgedEarly: plan.replicaFaults.insert(.acknowledgedEarly)
    case .acknowledgedBeforeDurable: plan.raftFaults.insert(.acknowledgedBeforeDurable)
    case .voteNotSaved: plan.raftFaults.insert(.voteNotSaved)
    case .conflictNotTruncated: plan.raftFaults.insert(.conflictNotTruncated)
    case .snapshotPositionForgotten: plan.raftFaults.insert(.snapshotPositionForgotten)
    case .resumedOneTooLow: plan.replicaFaults.insert(.resumedOneTooLow)
    case .resumedOneTooHigh: plan.replicaFaults.insert(.resumedOneTooHigh)
    case .feedLiveTooLow: plan.replicaFaults.insert(.feedLiveTooLow)
    case .keysForgotten: plan.replicaFaults.insert(.keysForgotten)
    case .cursorFoldedWrongly: plan.replicaFaults.insert(.cursorFoldedWrongly)
    case .tornTailIsDamage: plan.journalFaults.insert(.tornTailIsDamage)
    case .damageIsTornTail: plan.journalFaults.insert(.damageIsTornTail)
    case .damagedRoundIsIncomplete: plan.groupLogFaults.insert(.damageIsIncomplete)
    case .logResetEarly: plan.groupLogFaults.insert(.resetBeforeSync)
    case .lastRoundSkipped: plan.groupLogFaults.insert(.lastRoundSkipped)
    case .missingLogIgnored: plan.groupLogFaults.insert(.missingLogIgnored)
    case .doubtForgotten: plan.journalFaults.insert(.doubtForgotten)
    case .unsyncedLogVotedWith:
      plan.journalFaults.insert(.openedUnsynced)
      plan.restartBrokersOften()
    case .staleLogElected: plan.raftFaults.insert(.staleLogElected)
    case .jointMajorityForgotten:
      plan.raftFaults.insert(.jointMajorityForgotten)
      plan.replicas = 3
      plan.brokers = 5
      plan.meanFaultMilliseconds = 300
      plan.faultDurationPercent = 20
      plan.faultWeights = plan.faultWeights.map { _ in 0 }
      for (kind, weight) in [(FaultKind.changeMembers, 20), (.partition, 6), (.isolation, 3), (.kill, 3), (.transferLeadership, 3)] {
        plan.faultWeights[kind.rawValue] = weight
      }
    case .savedEarly: plan.replicaFaults.insert(.savedEarly)
    case .answeredBeforeSaved: plan.persistenceFaults.insert(.answeredBeforeSaved)
    case .publishedBeforeSaved: plan.persistenceFaults.insert(.publishedBeforeSaved)
    case .numbersNotSaved: plan.persistenceFaults.insert(.numbersNotSaved)
    case .epochIgnored: plan.replicaFaults.insert(.epochIgnored)
    case .willForgotten: plan.replicaFaults.insert(.willForgotten)
    case .willKeysRenewed: plan.edgeFaults.insert(.willKeysRenewed)
    case .newerIsDamage:
      plan.journalFaults.insert(.newerIsDamage)
      plan.addOperator()
    case .replacedReplicaCounted:
      plan.operationFaults.insert(.replacedReplicaCounted)
      plan.addOperator()
    case .safeTooEarly:
      plan.operationFaults.insert(.safeTooEarly)
      plan.addOperator()
    case .jumpBelieved: plan.clockFaults.insert(.jumpBelieved)
    case .minorityOutvotes:
      plan.clockFaults.insert(.minorityCounts)
      plan.duration = max(plan.duration, .seconds(200))
    case .timeStandsStill:
      plan.replicaFaults.insert(.timeStandsStill)
      plan.clocksStartAhead = 3_600_000
      plan.allowOnlyEdgeFaults()
      plan.duration = max(plan.duration, .seconds(300))
    case .onlyOneLoopCorrected: plan.correctsOnlyOneLoop = true
    case .claimsGranted: plan.replicaFaults.insert(.claimsGranted)
    case .groupAnsweredEarly: plan.replicaFaults.insert(.groupAnsweredEarly)
    case .lostEdgeMessagesAcknowledged: plan.replicaFaults.insert(.lostEdgeMessagesAcknowledged)
    case .joinedEarly: plan.readingFaults.insert(.joinedEarly)
    case .joinedLate: plan.readingFaults.insert(.joinedLate)
    case .cursorTooFar: plan.edgeFaults.insert(.cursorTooFar)
    case .gapsNotReported: plan.edgeFaults.insert(.gapsNotReported)
    case .receivedSentAgain: plan.edgeFaults.insert(.receivedSentAgain)
    case .currentValuesTooOld: plan.edgeFaults.insert(.currentValuesTooOld)
    case .longPollsConfused: plan.edgeFaults.insert(.longPollsConfused)
    case .partRepeated: plan.edgeFaults.insert(.partRepeated)
    case .deadEdgePresent:
      plan.replicaFaults.insert(.deadEdgePresent)
      plan.members = 4
      plan.allowOnlyEdgeFaults()
    case .producersForgotten:
      plan.replicaFaults.insert(.producersForgotten)
      plan.keepMessages()
    case .erasedTooMuch:
      plan.replicaFaults.insert(.erasedTooMuch)
      plan.keepMessages()
    }
    // The other bugs are found without durable streams, which would change the runs.
    let isAboutStreams = self == .producersForgotten || self == .erasedTooMuch
    plan.streamWriters = isAboutStreams && !plan.damagesMajority ? 2 : 0
    if isAboutSessions || isAboutGroups { plan.makeClientsBusy() }
    if isAboutGroups { plan.workers = 4 }
    if isAboutTime { plan.makeClocksJump() }
    if isAboutGroupLogs { plan.stressGroupLogs() }
    if self == .damagedRoundIsIncomplete { plan.damageLastRounds() }
    plan.damageableBrokers.removeAll { $0 >= plan.brokers }
  }

  private var isAboutTime: Bool {
    switch self {
    case .jumpBelieved, .minorityOutvotes, .onlyOneLoopCorrected: true
    default: false
    }
  }

  private var isAboutGroups: Bool {
    switch self {
    case .claimsGranted, .groupAnsweredEarly, .lostEdgeMessagesAcknowledged: true
    default: false
    }
  }

  private var isAboutGroupLogs: Bool {
    switch self {
    case .damagedRoundIsIncomplete, .logResetEarly, .lastRoundSkipped, .missingLogIgnored, .doubtForgotten: true
    default: false
    }
  }

  private var isAboutSessions: Bool {
    switch self {
    case .savedEarly, .answeredBeforeSaved, .publishedBeforeSaved, .numbersNotSaved, .epochIgnored, .willForgotten, .willKeysRenewed,
      .receivedSentAgain:
      true
    default: false
    }
  }
}
