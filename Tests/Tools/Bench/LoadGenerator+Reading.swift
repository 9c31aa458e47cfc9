import CLinux
import Core
import Glibc

/// Receiving: reads from the sockets, finds the markers and counts them.
extension LoadGenerator {

  enum ReceiveResult {
    case bytes(UnsafeMutableRawBufferPointer, fresh: Int, isAll: Bool)
    case nothing
    case failed(String)
  }

  func receive(_ socket: inout LoadSocket) -> ReceiveResult {
    let carried = socket.partialInput.count
    guard carried <= LoadGenerator.maximumPartialInput else {
      return .failed("a frame is longer than \(LoadGenerator.maximumPartialInput) bytes")
    }
    let target = readBuffer + LoadGenerator.maximumPartialInput
    let count = tidings_receive(socket.descriptor, target, UInt(LoadGenerator.readSize))
    if count == -Int(EAGAIN) || count == -Int(EINTR) { return .nothing }
    if count == 0 { return .failed("the server closed the connection") }
    if count < 0 { return .failed(String(cString: strerror(Int32(-count)))) }
    let start = target - carried
    if carried > 0 { start.copyMemory(from: socket.partialInput.readPointer, byteCount: carried) }
    socket.partialInput.removeAll()
    return .bytes(
      UnsafeMutableRawBufferPointer(start: start, count: carried + count), fresh: count,
      isAll: count < LoadGenerator.readSize)
  }

  func read(_ subscriber: LoadSubscriber) {
    while true {
      switch receive(&subscriber.socket) {
      case .nothing: return
      case .failed(let reason): return handleDisconnect(subscriber, reason)
      case .bytes(let bytes, let fresh, let isAll):
        let now = LoadGenerator.now()
        let rest: Range<Int>? =
          switch plan.transport {
          case .sse: readEvents(subscriber, bytes, fresh: fresh, now: now)
          case .websocket: readFrames(subscriber, bytes, now: now)
          case .longPoll: readResponses(subscriber, bytes, now: now)
          case .mqtt: handlePackets(subscriber, bytes, now: now)
          }
        guard let rest else { return }
        if !rest.isEmpty { subscriber.socket.partialInput.append(UnsafeRawBufferPointer(rebasing: bytes[rest])) }
        if isAll { return }
      }
    }
  }

  func read(_ publisher: LoadPublisher) {
    while true {
      switch receive(&publisher.socket) {
      case .nothing: return
      case .failed(let reason): return handleDisconnect(publisher, reason)
      case .bytes(let bytes, _, let isAll):
        let isMQTT = plan.transport == .mqtt
        guard
          let used = isMQTT
            ? handlePublisherPackets(publisher, UnsafeRawBufferPointer(bytes)) : readAcknowledgements(publisher, bytes)
        else { return }
        if used < bytes.count { publisher.socket.partialInput.append(UnsafeRawBufferPointer(rebasing: bytes[used...])) }
        if isAll { return }
      }
    }
  }

  func readAcknowledgements(_ publisher: LoadPublisher, _ bytes: UnsafeMutableRawBufferPointer) -> Int? {
    let now = LoadGenerator.now()
    var at = 0
    while at < bytes.count {
      let rest = UnsafeMutableRawBufferPointer(rebasing: bytes[at...])
      switch FullResponse.parse(rest) {
      case .needMore: return at
      case .malformed:
        counters.badAnswers += 1
        handleDisconnect(publisher, "the response is not valid HTTP")
        return nil
      case .response(let head, let body, let length):
        if head.status / 100 != 2 {
          counters.refusedPublishes += 1
          let text = String(decoding: rest[body].prefix(200), as: UTF8.self)
          addComplaint("a publish failed with HTTP \(head.status): \(text)")
        } else {
          counters.acknowledged += 1
        }
        if let sentAt = publisher.recordResponse(), isMeasuring {
          counters.acknowledgement.record(nanoseconds: now - sentAt)
        }
        at += length
        if head.closesConnection {
          handleDisconnect(publisher, "the server closed the connection after a response")
          return nil
        }
      }
    }
    return at
  }

  @inline(__always) func scan(_ subscriber: LoadSubscriber, _ bytes: UnsafeRawBufferPointer, now: UInt64) -> Int {
    Marker.scan(bytes) { recordDelivery($0, to: subscriber, now: now) }
  }

  func recordDelivery(_ marker: Marker, to subscriber: LoadSubscriber, now: UInt64) {
    guard marker.run == run, marker.publisher < publishers.count else {
      counters.foreign += 1
      return
    }
    if subscriber.windows.isEmpty {
      subscriber.windows = [SequenceWindow](repeating: SequenceWindow(), count: publishers.count)
    }
    switch subscriber.windows[Int(marker.publisher)].record(marker.sequence) {
    case .duplicate:
      counters.duplicates += 1
      return
    case .late: counters.late += 1
    case .new: break
    }
    counters.delivered += 1
    counters.lastDelivery = now
    if isMeasuring { counters.delivery.record(nanoseconds: now > marker.nanoseconds ? now - marker.nanoseconds : 0) }
    if !subscriber.isCaughtUp, subscriber.state == .subscribed, subscriber.windows[0].last >= subscriber.catchUpTarget {
      markCaughtUp(subscriber, at: now)
    }
  }
}
