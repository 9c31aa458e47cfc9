internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON

/// An HTTP error as `application/problem+json` (RFC 9457). The detail says what went wrong and what to do.
struct Problem: Error {
  var status: HTTPStatus
  var detail: String
  var retryAfterSeconds: Int?
  var allow: String?
  /// Whether the answer comes from a broker that is cut off.
  var isBehind = false
  /// Only for publishes.
  var outcome: PublishOutcome?
  /// Additional members, as JSON.
  var members: [(name: StaticString, json: String)] = []

  init(_ status: HTTPStatus, _ detail: String) {
    self.status = status
    self.detail = detail
    if status == .unavailable || status == .tooManyRequests { retryAfterSeconds = 1 }
    if status == .insufficientStorage { retryAfterSeconds = 10 }
  }

  func append(into buffer: inout ByteBuffer) {
    buffer.append("{\"type\":\"about:blank\",\"title\":\"")
    buffer.append(status.reason)
    buffer.append("\",\"status\":")
    buffer.append(decimal: UInt64(status.rawValue))
    buffer.append(",\"detail\":")
    buffer.append(jsonText: detail)
    if let outcome {
      buffer.append(",\"outcome\":\"")
      buffer.append(text: outcome.rawValue)
      buffer.append(UInt8(ascii: "\""))
    }
    for member in members {
      buffer.append(",\"")
      buffer.append(member.name)
      buffer.append("\":")
      buffer.append(text: member.json)
    }
    buffer.append(UInt8(ascii: "}"))
  }
}

extension Problem {
  /// Converts an error of a shard into an HTTP error.
  init(_ error: ShardError) {
    switch error {
    case .headMoved(let head):
      self.init(
        .preconditionFailed,
        head == .zero
          ? "If-Match does not match, because the topic has no messages yet. Read the topic and decide again."
          : "If-Match does not match the topic's newest offset, which is \(head). Read the topic and decide again.")
      members.append(("head", String(head.value)))
    case .topicClosed(let last):
      self.init(.conflict, "This topic is closed and accepts no more messages. Publish to another topic.")
      members.append(("head", String(last.value)))
    case .streamRefused(let refusal): self.init(refusal)
    case .diskFull:
      self.init(.insufficientStorage, "The disk is full. Nothing was stored. Publishing resumes automatically when there is free space.")
    case .retainedFull:
      self.init(
        .insufficientStorage,
        "The current values of this shard have reached --max-retained, or yours have reached your share of it. Nothing was stored. Clear some of them."
      )
    case .journalFailed:
      self.init(.unavailable, "This shard can no longer write to its disk. See the node's log, fix the disk, and restart the node.")
      retryAfterSeconds = nil
    case .damaged:
      self.init(.internalError, "The requested messages are in a damaged part of the shard's log. See the node's log for details.")
    case .invalid(let reason):
      self.init(.badRequest, "The request cannot be stored: \(reason). Nothing was changed.")
    case .overloaded:
      self.init(.unavailable, "Too many messages are waiting to be written. Slow down and try again.")
    case .notLeader, .electing:
      self.init(.unavailable, "The shard is electing a leader. Try again in a moment.")
    case .noQuorum:
      self.init(.unavailable, "The shard has no majority of brokers, so it cannot store messages. Try again when more brokers are reachable.")
    case .unknownOutcome, .retryTooLate:
      self.init(
        .unavailable, "A broker or its disk failed or is too slow, so the outcome is unknown. Try again; publish with the same Idempotency-Key.")
    case .noSuchConsumer:
      self.init(.notFound, "There is no consumer with this name.")
    case .consumerDiffers:
      self.init(.conflict, "A consumer with this name reads other topics. Delete it first, or use another name.")
    case .quotaExceeded:
      self.init(.forbidden, "You have as many consumers as you may, or the shard has no room for more. Delete consumers that you no longer need.")
    case .feature:
      self.init(.conflict, "The shard has refused the request.")
    }
  }
}

extension HTTPSession {
  func respondWithProblem(_ connection: Connection, _ sequence: UInt32, _ problem: Problem) {
    sendResponse(connection, sequence) { options, buffer in
      var body = ByteBuffer(capacity: 256)
      problem.append(into: &body)
      body.withUnsafeBytes { bytes in
        edge.http.appendResponse(problem.status, "application/problem+json", bytes, options, into: &buffer) { buffer in
          if let seconds = problem.retryAfterSeconds { HTTPFieldEncoder.field("Retry-After", decimal: seconds, into: &buffer) }
          if let outcome = problem.outcome { HTTPFieldEncoder.field("Tidings-Outcome", text: outcome.rawValue, into: &buffer) }
          buffer.appendBehindField(if: problem.isBehind)
          if let allow = problem.allow { HTTPFieldEncoder.field("Allow", text: allow, into: &buffer) }
          if problem.status == .unauthorized { appendChallenge(into: &buffer) }
        }
      }
    }
  }
}
