internal import Configuration
internal import Core
internal import EdgeKit
internal import Hosting

/// Posts to one URL on a thread of its own, so that a server that hangs delays nothing else. The thread starts with the
/// first post.
final class PostingThread: WebPoster {
  /// The longest time for one request, and the largest response.
  private static let timeout = TimeSpan.seconds(15)
  private static let maximumResponse = 1 << 20
  private static let longestAnswer = 400

  private struct Post: Sendable {
    let body: Bytes
    let headers: [(name: String, value: String)]
    let ticket: ResponseTicket
  }

  private unowned let nodeLoop: NodeLoop
  private let server: Result<any WebServer, UsageError>
  private var queue: WorkQueue<Post>?

  init(to url: String, for nodeLoop: NodeLoop) {
    self.nodeLoop = nodeLoop
    do throws(UsageError) { server = .success(try nodeLoop.plan.host.webServer(at: url)) } catch {
      server = .failure(error)
    }
  }

  func checkURL() throws(Problem) {
    if case .failure(let error) = server { throw Problem(.badRequest, "url: \(error.problem).") }
  }

  func post(_ body: Bytes, headers: [(name: String, value: String)], then: @escaping (Result<Void, Problem>) -> Void) {
    let ticket = nodeLoop.pendingAnswers.add({ then($0.map { _ in }) }, on: nodeLoop.index)
    do {
      let queue = try queue ?? start(server.get())
      self.queue = queue
      queue.add(CollectionOfOne(Post(body: body, headers: headers, ticket: ticket)))
    } catch {
      nodeLoop.loop.mailbox.post(
        .adminResult(ticket, .failure(Problem(.unavailable, "The node cannot send the request: \(error)."))))
    }
  }

  func close() { queue.take()?.finish() }

  private func start(_ server: any WebServer) throws(SystemError) -> WorkQueue<Post> {
    let queue = WorkQueue<Post>(for: nodeLoop.plan.machine.makeThread(named: "post"))
    let mailbox = nodeLoop.loop.mailbox
    try queue.thread.start {
      let client = server.makeClient(timeout: PostingThread.timeout, maximumResponse: PostingThread.maximumResponse)
      return {
        var posts: [Post] = []
        if queue.dequeueAll(into: &posts) == .closed { return .ended }
        for post in posts { mailbox.post(.adminResult(post.ticket, PostingThread.send(post, with: client))) }
        return posts.isEmpty ? .untilWoken : .atMost(.zero)
      }
    }
    return queue
  }

  /// Sends one request. Only the start of an error response is passed on, and only administrators see it. So a post is
  /// of little use for reading from servers that only the node can reach.
  private static func send(_ post: Post, with client: any WebClient) -> Result<Bytes, Problem> {
    let response: WebResponse
    do throws(WebError) { response = try client.request(json: post.body, headers: post.headers) } catch {
      return .failure(Problem(.internalError, "The request to the receiver failed: \(error.reason)"))
    }
    if (200..<300).contains(response.status) { return .success(Bytes()) }
    let text = response.body.slice(0..<min(response.body.count, longestAnswer)).text
    let words = text.unicodeScalars.split { $0 == " " || $0.properties.generalCategory == .control }.map { String($0) }
    let answer = (300..<400).contains(response.status) ? ["Redirects are not followed; use the final URL."] : words
    let kind: Problem.Kind =
      switch response.status {
      case 429: .tooManyRequests
      case 400, 413, 415, 422: .badRequest
      default: .internalError
      }
    var problem = Problem(
      kind, (["The receiver answered with status \(response.status)."] + answer).joined(separator: " "))
    problem.retryAfterSeconds = response.retryAfter.map { $0.milliseconds / 1000 }
    return .failure(problem)
  }
}
