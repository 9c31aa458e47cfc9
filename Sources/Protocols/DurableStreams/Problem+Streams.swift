internal import EdgeKit
internal import ShardAPI
internal import Streams

extension Problem {
  /// Why a write failed. If it had messages, the problem says whether they may have been stored.
  init(ofWrite error: ShardError, hasMessages: Bool = true) {
    self = StreamRefusal(error).map { Problem($0) } ?? Problem(error)
    cause = error
    outcome = hasMessages ? error.outcome : nil
    // The edge has already logged the refusal, unless it came from the streams feature.
    if StreamRefusal(error) == nil { self = asRecorded }
  }

  /// Why a durable stream was not changed.
  init(_ refusal: StreamRefusal) {
    switch refusal {
    case .notFound, .expired: self.init(.notFound, "This stream does not exist. Create it with PUT.")
    case .deletedWithForks:
      self.init(
        .gone, "This stream was deleted. To use its name again, delete its forks, or delete it with force=true.")
    case .alreadyExists: self.init(.conflict, "This stream exists already, with other properties.")
    case .closed: self.init(.conflict, "This stream is closed and accepts no more data.")
    case .otherContentType: self.init(.conflict, "This stream has another Content-Type.")
    case .sequenceTooLow: self.init(.conflict, "Stream-Seq must be greater than the last one of this stream.")
    case .alreadyAppended: self.init(.conflict, "This request was sent before.")
    case .newerEpoch(let epoch):
      self.init(
        .forbidden,
        "Another instance of this producer writes with epoch \(epoch). To replace it, continue with a higher one.")
    case .epochStartsAtZero:
      self.init(.badRequest, "The first request of a new Producer-Epoch must have Producer-Seq 0.")
    case .sequenceGap(let expected): self.init(.conflict, "Producer-Seq \(expected) is missing. Send it first.")
    case .renewedAlready: self.init(.conflict, "The stream has just been renewed.")
    case .tooManyStreams:
      self.init(.conflict, "There are too many streams. Delete some of yours first, or create them with Stream-TTL.")
    case .tooManyProducers:
      self.init(
        .tooManyRequests,
        "This stream has had too many producers within an hour. Reuse a Producer-Id, with a higher epoch.")
    }
  }
}
