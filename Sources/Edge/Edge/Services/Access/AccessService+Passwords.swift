internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// A password that has passed the node's `PasswordGate`, which must be told the result.
struct AdmittedPassword {
  let attempt: PasswordAttempt
  let turn: PasswordGate.Turn
}

/// A client that waits at the node's `PasswordGate`.
struct WaitingPassword {
  let connection: SlotKey
  let credentials: Credentials
  let attempt: PasswordAttempt
}

/// Slows down password guessing: a password is neither looked up in the cache nor checked until `PasswordGate` gives it
/// a turn.
extension AccessService {
  private static let crowded = "Too many passwords are being tried. Try again in a moment."

  /// Queues the password at the gate. Returns the result as `signIn` does, or nil if the result follows later.
  func awaitTurn(_ waiting: WaitingPassword, _ gate: any SharedPasswordGate, _ connection: Connection) -> SignInResult?
  {
    let loop = id.value
    let now = now
    let (number, turns) = gate.update { $0.add(waiting.attempt, on: loop, at: now) }
    for turn in turns where turn.number != number { nodeServices.deliver(turn) }
    if let own = turns.first(where: { $0.number == number }) { return use(own, waiting, connection) }
    waitingPasswords[number] = waiting
    return nil
  }

  /// Handles a turn from `NodeServices.deliver`.
  func beginTurn(_ turn: PasswordGate.Turn) {
    guard let waiting = waitingPasswords.removeValue(forKey: turn.number) else { return }
    guard let connection = connections[waiting.connection], !connection.isClosed else {
      return countUnanswered(waiting)
    }
    if let result = use(turn, waiting, connection) { connection.finishSignIn(result) }
  }

  private func use(_ turn: PasswordGate.Turn, _ waiting: WaitingPassword, _ connection: Connection) -> SignInResult? {
    guard turn.isGranted else {
      countUnanswered(waiting)
      return .unavailable(Self.crowded)
    }
    let password = AdmittedPassword(attempt: waiting.attempt, turn: turn)
    let result = identify(connection, by: waiting.credentials, password)
    if case .accepted = result { passwordWasRight(password) }
    return result
  }

  /// Counts an attempt that was never checked as refused, so that attackers who do not wait for answers still show up.
  private func countUnanswered(_ waiting: WaitingPassword) {
    signInRefused(Self.crowded, waiting.connection, from: waiting.attempt.source)
  }

  func passwordWasRight(_ password: AdmittedPassword) {
    let now = now
    updateGate { $0.succeeded(password.attempt, in: password.turn, at: now) }
  }

  func passwordWasWrong(_ password: AdmittedPassword) {
    nodeServices.passwordGate?.update { $0.failed(password.attempt) }
  }

  /// Runs once a second. Removes disconnected clients from the queue, so that an attacker needs an open connection for
  /// each place in it.
  func advancePasswords() {
    guard !waitingPasswords.isEmpty else { return }
    let gone = Set(
      waitingPasswords.filter { connections[$0.value.connection].map { $0.isClosed || $0.peerHasShutDown } ?? true }
        .keys)
    let now = now
    updateGate { gate in
      gate.remove(gone)
      return gate.advance(at: now)
    }
    for number in gone.sorted() {
      guard let waiting = waitingPasswords.removeValue(forKey: number) else { continue }
      countUnanswered(waiting)
      guard let connection = connections[waiting.connection], !connection.isClosed else { continue }
      connection.finishSignIn(.unavailable(Self.crowded))
    }
  }

  private func updateGate(_ change: (inout PasswordGate) -> [PasswordGate.Turn]) {
    for turn in nodeServices.passwordGate?.update(change) ?? [] { nodeServices.deliver(turn) }
  }
}
