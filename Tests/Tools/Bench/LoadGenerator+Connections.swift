import CLinux
import Core
import Glibc

/// Connections: opening, retrying after a failure, and sending.
extension LoadGenerator {

  func queueAllSubscribers() {
    connectQueue = Array(subscribers.indices)
    connectQueueHead = 0
  }

  func openQueuedConnections() {
    var looks = connectQueue.count - connectQueueHead
    var now: UInt64 = 0
    while looks > 0, openingCount < plan.burst {
      looks -= 1
      let subscriber = subscribers[connectQueue[connectQueueHead]]
      connectQueueHead += 1
      if subscriber.retryAt > 0 {
        if now == 0 { now = LoadGenerator.now() }
        if subscriber.retryAt > now {
          connectQueue.append(subscriber.index)
          continue
        }
      }
      open(subscriber)
    }
    if connectQueueHead > 0, connectQueueHead * 2 >= connectQueue.count {
      connectQueue.removeFirst(connectQueueHead)
      connectQueueHead = 0
    }
  }

  func open(_ subscriber: LoadSubscriber) {
    let failure = subscriber.socket.connect(to: address, index: subscriber.index, run: run)
    openingCount += 1
    subscriber.state = .connecting
    subscriber.openedAt = LoadGenerator.now()
    if failure < 0 { return handleDisconnect(subscriber, "cannot connect: \(String(cString: strerror(-failure)))") }
    subscriber.socket.awaitsWritable = true
    _ = tidings_poll_add(
      poller, subscriber.socket.descriptor, LoadGenerator.readable | LoadGenerator.writable,
      token(subscriber.index, subscriber.socket.generation))
  }

  func openPublishers() {
    for publisher in publishers {
      let failure = publisher.socket.connect(to: address, index: 0, run: run)
      guard failure == 0 else {
        addComplaint("publisher \(publisher.number) could not connect: \(String(cString: strerror(-failure)))")
        continue
      }
      publisher.isConnecting = true
      publisher.socket.awaitsWritable = true
      _ = tidings_poll_add(
        poller, publisher.socket.descriptor, LoadGenerator.readable | LoadGenerator.writable,
        token(subscribers.count + publisher.number, publisher.socket.generation))
    }
  }

  func token(_ index: Int, _ generation: UInt32) -> UInt64 { UInt64(generation) << 32 | UInt64(index) }

  func handleConnected(_ subscriber: LoadSubscriber) {
    let failure = subscriber.socket.connectFailure()
    guard failure == 0 else {
      return handleDisconnect(subscriber, "cannot connect: \(String(cString: strerror(failure)))")
    }
    subscriber.state = .requesting
    subscriber.socket.enqueue { writeSubscribeRequest(subscriber, into: &$0) }
    _ = flush(subscriber)
  }

  func handleConnected(_ publisher: LoadPublisher) {
    let failure = publisher.socket.connectFailure()
    guard failure == 0 else {
      return handleDisconnect(publisher, "cannot connect: \(String(cString: strerror(failure)))")
    }
    publisher.isConnecting = false
    if plan.transport == .mqtt {
      publisher.socket.enqueue { writeMQTTHandshake(publisher, into: &$0) }
    } else {
      publisher.isReady = true
    }
    _ = flush(publisher)
  }

  /// The server has confirmed the subscription.
  func markSubscribed(_ subscriber: LoadSubscriber) {
    guard subscriber.state != .subscribed else { return }
    subscriber.state = .subscribed
    subscriber.attempts = 0
    subscriber.retryAt = 0
    openingCount -= 1
    subscribedCount += 1
    let now = LoadGenerator.now()
    counters.opening.record(nanoseconds: now - subscriber.openedAt)
    if subscribedCount == subscribers.count { allOpenAt = now }
    if subscriber.hasSubscribedBefore, !subscriber.isCaughtUp {
      subscriber.catchUpTarget = publishedByTopic[subscriber.topic]
      if subscriber.catchUpTarget <= subscriber.windows.first?.last ?? 0 { markCaughtUp(subscriber, at: now) }
    }
    subscriber.hasSubscribedBefore = true
  }

  func markCaughtUp(_ subscriber: LoadSubscriber, at now: UInt64) {
    subscriber.isCaughtUp = true
    caughtUpCount += 1
    counters.catchUp.record(nanoseconds: now - stormStart)
  }

  func handleDisconnect(_ subscriber: LoadSubscriber, _ reason: String?) {
    guard subscriber.state != .closed else { return }
    if let reason { addComplaint("a subscriber lost its connection in state '\(subscriber.state)': \(reason)") }
    let wasFollowing = subscriber.state == .subscribed
    subscriber.socket.close()
    subscriber.state = .closed
    if wasFollowing {
      subscribedCount -= 1
      counters.disconnects += 1
    } else {
      openingCount -= 1
      counters.connectFailures += 1
    }
    guard subscriber.attempts < LoadGenerator.maximumAttempts else {
      counters.abandonedSubscribers += 1
      return
    }
    subscriber.attempts += 1
    subscriber.retryAt = wasFollowing ? 0 : LoadGenerator.now() + LoadGenerator.retryPause
    connectQueue.append(subscriber.index)
  }

  func handleDisconnect(_ publisher: LoadPublisher, _ reason: String) {
    addComplaint("publisher \(publisher.number): \(reason)")
    publisher.socket.close()
    publisher.isReady = false
    publisher.isConnecting = false
    counters.refusedPublishes += publisher.removeRequests()
    counters.disconnects += 1
  }

  /// Disconnects all subscribers and queues them to reconnect.
  func startStorm() {
    stormStart = LoadGenerator.now()
    caughtUpCount = 0
    allOpenAt = 0
    connectQueue.removeAll()
    connectQueueHead = 0
    for subscriber in subscribers {
      subscriber.socket.close()
      subscriber.state = .closed
      subscriber.retryAt = 0
      subscriber.attempts = 0
      subscriber.isCaughtUp = false
      connectQueue.append(subscriber.index)
    }
    subscribedCount = 0
    openingCount = 0
  }

  /// Sends the queued output. Returns false if the connection has failed.
  func flush(_ subscriber: LoadSubscriber) -> Bool {
    switch subscriber.socket.flush() {
    case .done: watchSocket(writable: false, &subscriber.socket, subscriber.index)
    case .full: watchSocket(writable: true, &subscriber.socket, subscriber.index)
    case .failed(let failure):
      handleDisconnect(subscriber, String(cString: strerror(failure)))
      return false
    }
    return true
  }

  func flush(_ publisher: LoadPublisher) -> Bool {
    switch publisher.socket.flush() {
    case .done: watchSocket(writable: false, &publisher.socket, subscribers.count + publisher.number)
    case .full: watchSocket(writable: true, &publisher.socket, subscribers.count + publisher.number)
    case .failed(let failure):
      handleDisconnect(publisher, String(cString: strerror(failure)))
      return false
    }
    return true
  }

  func watchSocket(writable waitsForWritable: Bool, _ socket: inout LoadSocket, _ index: Int) {
    guard socket.awaitsWritable != waitsForWritable else { return }
    socket.awaitsWritable = waitsForWritable
    _ = tidings_poll_change(
      poller, socket.descriptor, LoadGenerator.readable | (waitsForWritable ? LoadGenerator.writable : 0),
      token(index, socket.generation))
  }
}
