import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// The URL sessions of all clients, and their delegate. Unlike `bytes(for:)` and the delegate of a task, that of a
/// session streams on Linux too.
final class Sessions: NSObject, URLSessionDataDelegate, @unchecked Sendable {
  /// A session in use. It is kept for the next user, because invalidating a session can crash on Linux.
  final class Lease: Sendable {
    let session: URLSession
    private let path: Int

    init() { (session, path) = delegate.takeSession() }

    deinit { delegate.keep(session, usedOn: path) }
  }

  static let delegate = Sessions()
  /// After this time, libcurl and Apple's systems no longer reuse an idle connection.
  static let idleConnectionLifetime = Duration.seconds(120)
  /// Each subscription occupies a connection. With the default limit of six, subscriptions would block publishes.
  static let maximumConnectionsPerNode = 10_000

  private let lock = NSLock()
  private var receivers: [ObjectIdentifier: Receiver] = [:]
  private var idle: [(session: URLSession, usableAt: SuspendingClock.Instant)] = []
  private var sharedLease: Lease?
  /// Counts the changes of the network.
  private var path = 0

  /// The session for short requests.
  var shared: Lease {
    if let lease = lock.withLock({ sharedLease }) { return lease }
    let new = Lease()
    defer { withExtendedLifetime(new) {} }
    return lock.withLock {
      let lease = sharedLease ?? new
      sharedLease = lease
      return lease
    }
  }

  /// Makes later requests use new connections. Each one from before a change of the network could cost a request its
  /// whole timeout.
  func avoidPresentConnections() {
    let replaced = lock.withLock {
      path += 1
      for index in idle.indices where idle[index].usableAt <= .now {
        idle[index].usableAt = .now + Sessions.idleConnectionLifetime
      }
      let replaced = sharedLease
      sharedLease = nil
      return replaced
    }
    // The end of a lease takes the lock too.
    withExtendedLifetime(replaced) {}
  }

  private func takeSession() -> (URLSession, path: Int) {
    lock.withLock {
      let usable = idle.lastIndex { $0.usableAt <= .now }
      return (usable.map { idle.remove(at: $0).session } ?? Sessions.makeSession(), path)
    }
  }

  private func keep(_ session: URLSession, usedOn path: Int) {
    lock.withLock { idle.append((session, path == self.path ? .now : .now + Sessions.idleConnectionLifetime)) }
  }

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

  func countTaken(_ event: ServerSentEvent, of task: URLSessionTask) {
    lock.withLock { receivers[ObjectIdentifier(task)]?.count(event, times: -1) }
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
