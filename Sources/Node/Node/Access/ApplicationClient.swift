internal import Access
internal import Core
internal import Hosting
internal import Synchronization

/// Authenticates clients by asking the operator's application (`--access-url`). Each thread has its own connection, and
/// makes one request at a time.
final class ApplicationClient: Sendable {
  private static let threadCount = 16
  /// The longest time for one answer.
  static let timeout = TimeSpan.seconds(5)

  private static let maximumAnswer = 1 << 20

  private struct Question: Sendable {
    let credentials: Credentials
    let done: @Sendable (CredentialResult) -> Void
  }

  private struct State {
    var waiting = Queue<Question>()
    /// The threads without a question.
    var idle = Array(0..<ApplicationClient.threadCount)
    /// Why the application did not answer last; nil if it did.
    var problem: String?
  }

  private let machine: any Machine
  private let state = Mutex(State())
  private let queues: [WorkQueue<Question>]

  static func start(_ server: any WebServer, on machine: any Machine) throws(SystemError) -> ApplicationClient {
    let application = ApplicationClient(on: machine)
    for (index, queue) in application.queues.enumerated() {
      try queue.thread.start {
        let client = server.makeClient(timeout: timeout, maximumResponse: maximumAnswer)
        return { application.step(index, client) }
      }
    }
    return application
  }

  private init(on machine: any Machine) {
    self.machine = machine
    queues = (0..<ApplicationClient.threadCount).map { WorkQueue(for: machine.makeThread(named: "access-\($0)")) }
  }

  /// Why the application does not answer; nil if it does.
  var problem: String? { state.withLock(\.problem) }

  /// Calls `done` on another thread. After `stop`, nothing is called.
  func ask(_ credentials: Credentials, then done: @escaping @Sendable (CredentialResult) -> Void) {
    let question = Question(credentials: credentials, done: done)
    let thread = state.withLock { state -> Int? in
      if state.idle.isEmpty { state.waiting.append(question) }
      return state.idle.popLast()
    }
    if let thread { queues[thread].add(CollectionOfOne(question)) }
  }

  func stop() {
    state.withLock { $0.waiting.removeAll() }
    for queue in queues { queue.finish() }
    for queue in queues { queue.thread.join() }
  }

  private func step(_ index: Int, _ client: any WebClient) -> Sleep {
    var round: [Question] = []
    if queues[index].dequeueAll(into: &round) == .closed { return .ended }
    guard var question = round.first else { return .untilWoken }
    while true {
      question.done(answer(question.credentials, client))
      let next = state.withLock { state -> Question? in
        if !state.waiting.isEmpty { return state.waiting.removeFirst() }
        state.idle.append(index)
        return nil
      }
      guard let next else { return .atMost(.zero) }
      question = next
    }
  }

  private func answer(_ credentials: Credentials, _ client: any WebClient) -> CredentialResult {
    guard let body = ApplicationQuestion.body(for: credentials) else {
      return .refused("The name, the password or the token is not valid text.")
    }
    let result: CredentialResult
    do throws(WebError) {
      let response = try client.request(json: body, headers: ApplicationQuestion.headers(for: credentials))
      result = ApplicationQuestion.result(
        status: response.status, body: response.body, maximumAge: response.maximumAge, to: credentials,
        at: machine.systemTime())
    } catch { result = .unavailable(error.reason) }
    guard case .unavailable(let reason) = result else {
      state.withLock { $0.problem = nil }
      return result
    }
    state.withLock { $0.problem = reason }
    return .unavailable(
      "The authentication service did not answer, or sent an invalid answer. Try again in a moment. The node's log has the reason."
    )
  }
}
