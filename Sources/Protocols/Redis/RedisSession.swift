internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

/// The connection of one Redis client. It runs commands in their order, and replies in the same order.
///
/// Publishes run together, and so do consecutive commands that subscribe or unsubscribe. Any other command waits for
/// those before it. A command that waits, or that needs several steps, stays in the input and is passed again.
///
/// This file decodes commands and decides when they may run. `+Publishing` and `+Subscribing` handle the two kinds that
/// run together, `+Access` signs the client in, and `+Commands` has the rest.
///
/// Replies stay in order because at most one of these is in progress: the queue `publishes`, one
/// `subscriptions.change`, or one other command. `finishEarlierCommands` guards the step from one to the next.
final class RedisSession: ClientProtocol {
  /// What further input is waiting for.
  enum Pause {
    case nothing
    /// Waits until all publishes have their replies.
    case replies
    /// Waits until the next publish can no longer overtake the pending ones; see `RedisPublishes.canBeOvertaken`.
    case order
    /// Waits until the pending publishes are below 50 % of their limits.
    case room
    /// Waits for an answer from the shards, or for the check of a password.
    case answer
  }

  /// The state of CLIENT REPLY.
  enum ReplyMode { case on, off, skip }

  let redis: RedisService
  let id: Int
  var version = RESPVersion.two
  var name: Bytes?
  var replyMode = ReplyMode.on
  var pause = Pause.nothing

  private var decoder = RedisDecoder()
  /// Whether the first command of the input has begun, and how many of its channels or patterns are done. Both survive
  /// while the command is passed again, and are reset when it is consumed.
  private var hasBegun = false
  var namesDone = 0
  /// Whether the last command that began gets no reply.
  private(set) var isSilent = false

  var signIn = RedisSignIn()
  var publishes = RedisPublishes()
  var subscriptions = RedisSubscriptions()
  var subscriptionMemory = CompactCursors()
  /// What PUBSUB NUMSUB has counted so far.
  var subscriberCounts = Result<[Int], RedisError>.success([])

  /// Charges the patterns and the arguments of an incomplete command to the client's memory budget.
  private var memory: Reservation?
  /// Whether the last command was a publish. The edge's limit on input bytes already bounds the time for publishes, so
  /// `receive` does not read the clock after them.
  private var wasPublish = false
  /// Whether `continueLater` has set the timer.
  var isTimerSet = false
  /// The connection closes when all publishes have their replies.
  private(set) var isEnding = false
  /// Whether the edge has detached this session. Answers can still arrive, and must then write nothing.
  private(set) var hasEnded = false

  init(_ redis: RedisService) {
    self.redis = redis
    id = redis.clientIDs.next()
  }

  var profile: ClientProfile {
    ClientProfile(redis.transport, traits: [.deliversItself, .finishesInput, .keepsNoInput], subscriber: self)
  }

  func status(of client: Client) -> ClientStatus {
    ClientStatus(isIdle: subscriptions.isEmpty && publishes.isEmpty, name: name ?? Bytes())
  }

  func isInputPaused(_ client: Client) -> Bool {
    pause != .nothing || isEnding || client.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  // MARK: Commands

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    var start = 0
    while start < input.byteCount, !isInputPaused(client) {
      if runCommand(at: start, of: &input, client) {
        start += decoder.length
        decoder.beginNext()
        hasBegun = false
        namesDone = 0
      } else {
        // The command is incomplete, must wait, or has more names. If it has collected a change, commit that. A change
        // without effect is confirmed at once, and the loop continues with the next step.
        guard !hasEnded, subscriptions.change?.isCommitted == false else { break }
        commitChange(client)
      }
      if !wasPublish, start < input.byteCount, !isInputPaused(client), client.yieldTurn() { break }
    }
    if hasEnded { return input.byteCount }
    commitChange(client)
    client.reserve(subscriptions.patternBytes + decoder.heldBytes, in: &memory)
    return start
  }

  /// Returns false if the command is incomplete, or must be passed again.
  private func runCommand(at offset: Int, of all: inout MutableRawSpan, _ client: Client) -> Bool {
    guard signIn.hasStarted || start(client) else { return false }
    let mustSignIn = client.mustSignIn
    var input = all._mutatingExtracting(offset..<all.byteCount)
    let isComplete: Bool
    do throws(RedisProtocolError) {
      isComplete = try decoder.decode(
        &input, longestRequest: redis.maximumMessage(of: client) + RedisLimits.extraRequestBytes, mustSignIn: mustSignIn
      )
    } catch {
      if finishEarlierCommands(client) {
        redis.edge.counters.protocolErrors += 1
        client.noteDisconnect(.protocolError)
        client.recordRefusal(.invalid, "Protocol error: \(error.text)")
        end(with: RedisError("Protocol error: \(error.text)"), client)
      }
      return false
    }
    guard isComplete else { return false }
    let request = decoder.request(in: input.bytes)
    guard request.count > 0 else { return true }
    let command = RedisCommand(request)
    let refusal = refusal(of: command, request, mustSignIn: mustSignIn)
    // This is the path of every message, so it uses patterns: `==` may compare the names of the commands.
    let isPublish =
      if case .publish = command { refusal == nil } else if case .spublish = command { refusal == nil } else { false }
    let joinsEarlier =
      if let change = subscriptions.change {
        refusal == nil && change.hasRoom(for: command, names: request.count - 1)
      } else { isPublish }
    guard joinsEarlier || finishEarlierCommands(client) else { return false }
    if !exchange(&hasBegun, with: true) {
      isSilent = replyMode != .on
      if replyMode == .skip { replyMode = .on }
    }
    wasPublish = isPublish
    if isPublish, case .publish = command { return publish(request, sharded: false, client) }
    do throws(RedisError) {
      if let refusal { throw refusal }
      guard let command else { return try runUnknownCommand(request, client) }
      return try run(command, request, client)
    } catch {
      client.recordRefusal(error.text.hasPrefix("NOAUTH") ? .credentials : .invalid, error.text)
      reply(client) { $0.append(error: error) }
      return true
    }
  }

  @inline(__always) private func refusal(of command: RedisCommand?, _ request: RedisRequest, mustSignIn: Bool)
    -> RedisError?
  {
    guard let command else { return nil }
    guard command.arguments.contains(request.count - 1) else { return .argumentCount(of: command.rawValue) }
    if mustSignIn, !command.isAllowedBeforeSignIn { return RedisError(code: "NOAUTH", "Authentication required.") }
    guard version == .two, !subscriptions.isEmpty, !command.isAllowedWhileSubscribed else { return nil }
    return .notWhileSubscribed(command.hasSubcommands ? "\(command.rawValue)|\(request.keyword(1))" : command.rawValue)
  }

  /// Returns false if the next command must wait.
  private func finishEarlierCommands(_ client: Client) -> Bool {
    commitChange(client)
    if !publishes.isEmpty { pause = .replies }
    return pause == .nothing && !hasEnded
  }

  func reply(_ client: Client, _ content: (inout ByteBuffer) -> Void) { if !isSilent { client.write(content) } }

  /// Continues with the input after a pause. Do not call this from within `receive`.
  func resume(_ client: Client) {
    pause = .nothing
    client.resumeInput()
  }

  /// Lets other clients go first. The timer then continues reading.
  func continueLater(after delay: TimeSpan, _ client: Client) {
    if !exchange(&isTimerSet, with: true) { client.setTimer(after: delay) }
  }

  // MARK: Events

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .signInExpired: signInExpired(client)
    case .timer:
      isTimerSet = false
      if exchange(&subscriptions.isReadingDelayed, with: false) { client.continueReading() }
    case .signedIn(let result):
      signedIn(result, client)
      if !hasEnded { resume(client) }
    case .accessEnded(.disconnected): end(with: RedisError(AccessEnd.disconnected.explanation), client)
    case .accessEnded(let reason): end(with: RedisError(code: "NOPERM", reason.explanation), client)
    case .inputEnded, .drain:
      isEnding = true
      if publishes.isEmpty { client.closeWhenSent() }
    case .ended:
      isEnding = true
      hasEnded = true
      stopCounting()
    default: client.handleByDefault(event)
    }
  }

  /// Closes the connection. The error says why, unless the client would take it for the reply to a command.
  func end(with error: RedisError, _ client: Client) {
    guard !hasEnded else { return }
    if publishes.isEmpty { client.write { $0.append(error: error) } }
    client.closeWhenSent()
  }
}

extension RedisError {
  static func notWhileSubscribed(_ command: String) -> RedisError {
    RedisError(
      "Can't execute '\(command)': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    )
  }
}
