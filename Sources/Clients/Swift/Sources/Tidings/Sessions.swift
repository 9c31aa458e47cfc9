import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// The URL sessions of all clients, and their delegate. Unlike `bytes(for:)` and the delegate of a task, that of a
/// session streams on Linux too.
final class Sessions: NSObject, URLSessionDataDelegate, @unchecked Sendable {
  /// A session with a single user. It is kept for the next one, because invalidating a session can crash on Linux.
  final class Lease: Sendable {
    let session = delegate.lock.withLock { delegate.idle.popLast() } ?? makeSession()

    deinit { delegate.lock.withLock { delegate.idle.append(session) } }
  }

  static let delegate = Sessions()
  static let shared = makeSession()
  /// Each subscription occupies a connection. With the default limit of six, subscriptions would block publishes.
  static let maximumConnectionsPerNode = 10_000

  private let lock = NSLock()
  private var receivers: [ObjectIdentifier: Receiver] = [:]
  private var idle: [URLSession] = []

  private static func makeSession() -> URLSession {
    let configuration = URLSessionConfiguration.ephemeral
    configuration.httpMaximumConnectionsPerHost = maximumConnectionsPerNode
    configuration.httpShouldSetCookies = false
    configuration.urlCache = nil
    return URLSession(configuration: configuration, delegate: delegate, delegateQueue: nil)
  }

  func start(_ task: URLSessionTask, _ receiver: Receiver) {
    lock.withLock { receivers[ObjectIdentifier(task)] = receiver }
    task.resume()
  }

  func countTakenEvent(of task: URLSessionTask) {
    lock.withLock { receivers[ObjectIdentifier(task)]?.waitingEvents -= 1 }
  }

  func urlSession(_ session: URLSession, dataTask task: URLSessionDataTask, didReceive data: Data) {
    let response = task.response
    if lock.withLock({ receivers[ObjectIdentifier(task)]?.receive(data, of: response) }) == false { task.cancel() }
  }

  func urlSession(_ session: URLSession, task: URLSessionTask, didCompleteWithError error: (any Error)?) {
    lock.withLock { receivers.removeValue(forKey: ObjectIdentifier(task)) }?.complete(task.response, error: error)
  }

  /// On Linux, this is called if a reused connection has closed without a response. URLSession would repeat the request
  /// without its body, and wait.
  func urlSession(
    _ session: URLSession, task: URLSessionTask,
    needNewBodyStream completionHandler: @escaping @Sendable (InputStream?) -> Void
  ) {
    lock.withLock { receivers.removeValue(forKey: ObjectIdentifier(task)) }?.complete(
      nil, error: URLError(.networkConnectionLost))
    completionHandler(nil)
    // The caller holds the queue that `cancel` waits for.
    Task { task.cancel() }
  }

  /// A node does not redirect, and the token must not go to another host.
  func urlSession(
    _ session: URLSession, task: URLSessionTask, willPerformHTTPRedirection response: HTTPURLResponse,
    newRequest request: URLRequest, completionHandler: @escaping @Sendable (URLRequest?) -> Void
  ) {
    completionHandler(nil)
  }
}
