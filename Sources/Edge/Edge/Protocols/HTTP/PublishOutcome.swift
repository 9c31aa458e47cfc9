internal import Feeds

/// Whether a message that was not acknowledged may have been stored. Every failed publish contains it, as the header
/// `Tidings-Outcome` or as the JSON member `outcome`.
enum PublishOutcome: String {
  /// The message was not stored, and will not be.
  case refused
  /// The message may have been stored. Repeating it is safe only with an idempotency key.
  case unknown
}

extension ShardError {
  /// `refused` only if the message has certainly not been stored.
  var outcome: PublishOutcome {
    switch self {
    case .headMoved, .topicClosed, .streamRefused, .diskFull, .overloaded, .notLeader, .electing, .noQuorum, .feature, .quotaExceeded:
      .refused
    case .invalid, .retainedFull: .refused
    // A failed write may have reached the disk.
    case .unknownOutcome, .retryTooLate, .journalFailed, .damaged: .unknown
    }
  }
}

extension Problem {
  /// Converts an error of a shard into an HTTP error for a publish.
  init(ofPublish error: ShardError) {
    self.init(error)
    outcome = error.outcome
  }
}
