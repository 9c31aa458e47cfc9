public import Core

/// Reads and changes the membership state that the cluster agrees on. Each node has one. It is pure: the caller carries
/// out its reads and conditional writes, one at a time.
///
/// ```
///   tick ─▶ read ─▶ handleRead ─┬─ nothing to change: results
///     ▲                         └─ conditional write ─▶ handleWrite ─▶ results, or read again after a conflict
///     └── every 2 s, or when a command waits
/// ```
public struct MembershipStore: Sendable {
  public static let readInterval = TimeSpan.seconds(2)
  /// How long a command is tried again after a failed read or a conflict. An election takes less.
  static let commandTimeout = TimeSpan.seconds(8)
  /// The maximum number of waiting commands.
  static let maximumPending = 256

  public enum Request: Sendable, Equatable {
    case read
    /// Publish this as the current value, on condition that the newest message of the topic has this offset.
    case write(Bytes, over: Offset)
  }

  public enum WriteResult: Sendable, Equatable {
    case accepted(Offset)
    case conflict
    /// The write may or may not have taken effect.
    case failed(String)
  }

  public enum CommandResult: Sendable, Equatable {
    case done
    case refused(MembershipError)
    /// The result is unknown, or the state could not be read. The text gives the reason.
    case failed(String)
  }

  private struct PendingCommand: Sendable {
    let command: MembershipCommand
    let tag: UInt64
    let submittedAt: Instant
  }

  public private(set) var state = MembershipState()
  /// Whether the state was read at least once.
  public var isLoaded: Bool { currentAsOf != nil }
  /// When the last successful read started. The state contains every change that was agreed on before that.
  public private(set) var currentAsOf: Instant?
  private var requestedAt = Instant.zero
  private var headOffset = Offset.zero
  private var pending: [PendingCommand] = []
  private var stateBeingWritten: MembershipState?
  public private(set) var hasRequestInFlight = false
  private var nextReadAt = Instant.zero

  public init() {}

  /// Submits a command. Its result is returned with `tag`. Returns false if too many commands wait.
  public mutating func submit(_ command: MembershipCommand, tag: UInt64, at now: Instant) -> Bool {
    guard pending.count < Self.maximumPending else { return false }
    pending.append(PendingCommand(command: command, tag: tag, submittedAt: now))
    return true
  }

  public mutating func tick(at now: Instant) -> Request? {
    guard !hasRequestInFlight, !pending.isEmpty || now >= nextReadAt else { return nil }
    hasRequestInFlight = true
    requestedAt = now
    nextReadAt = now + Self.readInterval
    return .read
  }

  /// Handles the result of a read: the current value, nil if there is none, or the reason why it could not be read.
  public mutating func handleRead(_ value: Result<(offset: Offset, bytes: Bytes)?, MembershipReadError>) -> (
    want: Request?, answers: [(tag: UInt64, answer: CommandResult)]
  ) {
    hasRequestInFlight = false
    switch value {
    case .failure(let reason): return (nil, failExpired(reason.text))
    case .success(let value):
      guard let value else {
        state = MembershipState()
        headOffset = .zero
        currentAsOf = requestedAt
        return processPending()
      }
      do throws(CodingError) {
        state = try MembershipState(decoding: value.bytes)
      } catch {
        return (nil, failExpired("this version cannot read the cluster's membership state: \(error)"))
      }
      headOffset = value.offset
      currentAsOf = requestedAt
      return processPending()
    }
  }

  public mutating func handleWrite(_ outcome: WriteResult) -> (
    want: Request?, answers: [(tag: UInt64, answer: CommandResult)]
  ) {
    hasRequestInFlight = false
    guard let written = stateBeingWritten else { return (nil, []) }
    stateBeingWritten = nil
    switch outcome {
    case .accepted(let offset):
      state = written
      headOffset = offset
      // The command is now in effect, so applying it again changes nothing and gives its result.
      return processPending()
    case .conflict: return (nil, failExpired("other nodes keep changing the cluster's membership state; try again"))
    case .failed(let reason): return (nil, [(pending.removeFirst().tag, .failed(reason))])
    }
  }

  /// Completes commands that change nothing, up to the first one that needs a write.
  private mutating func processPending() -> (want: Request?, answers: [(tag: UInt64, answer: CommandResult)]) {
    var answers: [(tag: UInt64, answer: CommandResult)] = []
    // An operator drains a broker through another node, and resumes it through this one. A read from before the drain
    // would show nothing to resume. So a command waits for a read that began after it.
    while let first = pending.first, first.submittedAt <= requestedAt {
      var changed = state
      do throws(MembershipError) {
        try changed.apply(first.command)
      } catch {
        answers.append((pending.removeFirst().tag, .refused(error)))
        continue
      }
      guard changed != state else {
        answers.append((pending.removeFirst().tag, .done))
        continue
      }
      stateBeingWritten = changed
      hasRequestInFlight = true
      return (.write(changed.encodedWithinLimits(), over: headOffset), answers)
    }
    return (nil, answers)
  }

  /// The next tick tries the other commands again.
  private mutating func failExpired(_ reason: String) -> [(tag: UInt64, answer: CommandResult)] {
    let expired = pending.prefix { $0.submittedAt + Self.commandTimeout <= requestedAt }
    pending.removeFirst(expired.count)
    return expired.map { ($0.tag, .failed(reason)) }
  }
}

/// Why the membership state cannot be read now. The text is shown to users.
public struct MembershipReadError: Error, Sendable, Equatable {
  public let text: String
  public init(_ text: String) { self.text = text }
}
