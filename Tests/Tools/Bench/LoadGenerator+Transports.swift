import Core
import Glibc

/// Subscribing over each transport. The reading functions return the bytes that are incomplete and must be kept for the
/// next read, or nil if the connection is closed.
extension LoadGenerator {
  // These names are searched for only in a few messages, so the search need not be fast.
  private static let cursorName = Array(#""cursor":""#.utf8)
  private static let positionName = Array(#""position":""#.utf8)
  private static let subscribedName = Array(#""subscribed""#.utf8)

  /// Whether subscribers store their cursors. Only a storm resumes, and storing cursors costs CPU time.
  private var storesCursors: Bool { plan.scenario == .storm }

  /// Appends the request that subscribes.
  func writeSubscribeRequest(_ subscriber: LoadSubscriber, into buffer: inout ByteBuffer) {
    switch plan.transport {
    case .mqtt: return writeMQTTHandshake(subscriber, into: &buffer)
    case .sse:
      beginRequest("/v1/events?topic=", subscriber, into: &buffer)
      endRequest(into: &buffer)
      buffer.append("Accept: text/event-stream\r\n")
      if !subscriber.cursor.isEmpty {
        buffer.append("Last-Event-ID: ")
        buffer.append(subscriber.cursor)
        buffer.append("\r\n")
      }
    case .websocket:
      buffer.append("GET /v1/ws")
      endRequest(into: &buffer)
      buffer.append("Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n")
      buffer.append("Sec-WebSocket-Key: dGlkaW5ncy1iZW5jaC0wMQ==\r\nSec-WebSocket-Protocol: tidings.v1\r\n")
    case .longPoll:
      beginRequest("/v1/events?topic=", subscriber, into: &buffer)
      // The first response arrives immediately and contains the current cursor.
      if subscriber.cursor.isEmpty {
        buffer.append("&since=latest")
      } else {
        buffer.append("&wait=30&cursor=")
        buffer.append(subscriber.cursor)
      }
      endRequest(into: &buffer)
    }
    buffer.append("\r\n")
  }

  private func beginRequest(_ path: StaticString, _ subscriber: LoadSubscriber, into buffer: inout ByteBuffer) {
    buffer.append("GET ")
    buffer.append(path)
    buffer.append(text: topicPrefix)
    buffer.append(decimal: subscriber.topic)
  }

  private func endRequest(into buffer: inout ByteBuffer) {
    buffer.append(" HTTP/1.1\r\nHost: ")
    buffer.append(text: address.text)
    buffer.append("\r\n")
  }

  private func handleInvalidResponse(
    _ subscriber: LoadSubscriber, _ what: String, _ bytes: UnsafeMutableRawBufferPointer
  ) -> Range<Int>? {
    counters.badAnswers += 1
    addComplaint("\(what): \(String(decoding: bytes.prefix(200), as: UTF8.self))")
    handleDisconnect(subscriber, nil)
    return nil
  }

  // MARK: SSE

  func readEvents(_ subscriber: LoadSubscriber, _ bytes: UnsafeMutableRawBufferPointer, fresh: Int, now: UInt64)
    -> Range<Int>?
  {
    var start = 0
    var firstFresh = bytes.count - fresh
    if subscriber.state == .requesting {
      switch ResponseHead.parse(UnsafeRawBufferPointer(bytes)) {
      case .needMore: return 0..<bytes.count
      case .malformed: return handleInvalidResponse(subscriber, "the response is not valid HTTP", bytes)
      case .head(let head, let length):
        guard head.status == 200 else {
          return handleInvalidResponse(subscriber, "the server refuses the subscription", bytes)
        }
        subscriber.isChunked = head.isChunked
        subscriber.dechunker = ChunkedDecoder()
        start = length
        firstFresh = length
        markSubscribed(subscriber)
      }
    }
    var end = bytes.count
    if subscriber.isChunked {
      end = firstFresh + subscriber.dechunker.decode(UnsafeMutableRawBufferPointer(rebasing: bytes[firstFresh...]))
    }
    let body = UnsafeRawBufferPointer(rebasing: bytes[start..<end])
    let used = storesCursors ? handleCompleteEvents(subscriber, body, now: now) : scan(subscriber, body, now: now)
    if subscriber.dechunker.isAtEnd {
      handleDisconnect(subscriber, "the server ended the stream")
      return nil
    }
    return start + used..<end
  }

  /// Handles only complete events, so that the stored cursor matches the counted messages. Returns the length of these
  /// events.
  private func handleCompleteEvents(_ subscriber: LoadSubscriber, _ bytes: UnsafeRawBufferPointer, now: UInt64) -> Int {
    guard let base = bytes.baseAddress else { return 0 }
    var eventStart = 0
    var lineStart = 0
    var id: Range<Int>?
    while lineStart < bytes.count, let found = memchr(base + lineStart, 10, bytes.count - lineStart) {
      let lineFeed = UnsafeRawPointer(found) - base
      let line = lineStart..<(lineFeed > lineStart && bytes[lineFeed - 1] == 13 ? lineFeed - 1 : lineFeed)
      lineStart = lineFeed + 1
      if line.isEmpty {
        _ = scan(subscriber, UnsafeRawBufferPointer(rebasing: bytes[eventStart..<lineFeed]), now: now)
        if let id { subscriber.cursor = Array(bytes[id]) }
        id = nil
        eventStart = lineStart
      } else if line.count >= 3, bytes[line.lowerBound] == UInt8(ascii: "i"),
        bytes[line.lowerBound + 1] == UInt8(ascii: "d"), bytes[line.lowerBound + 2] == UInt8(ascii: ":")
      {
        let skipped = line.count > 3 && bytes[line.lowerBound + 3] == UInt8(ascii: " ") ? 4 : 3
        id = line.lowerBound + skipped..<line.upperBound
      }
    }
    return eventStart
  }

  // MARK: WebSocket

  func readFrames(_ subscriber: LoadSubscriber, _ bytes: UnsafeMutableRawBufferPointer, now: UInt64) -> Range<Int>? {
    var at = 0
    if subscriber.state == .requesting {
      switch ResponseHead.parse(UnsafeRawBufferPointer(bytes)) {
      case .needMore: return 0..<bytes.count
      case .malformed: return handleInvalidResponse(subscriber, "the response is not valid HTTP", bytes)
      case .head(let head, let length):
        guard head.status == 101 else {
          return handleInvalidResponse(subscriber, "the server refuses the WebSocket", bytes)
        }
        at = length
        subscriber.state = .subscribing
        guard subscribe(subscriber) else { return nil }
      }
    }
    while true {
      let rest = UnsafeRawBufferPointer(rebasing: bytes[at...])
      switch WebSocketFrame.parse(rest) {
      case .needMore: return at..<bytes.count
      case .malformed:
        return handleInvalidResponse(
          subscriber, "invalid WebSocket frame", UnsafeMutableRawBufferPointer(rebasing: bytes[at...]))
      case .frame(let frame):
        let payload = UnsafeRawBufferPointer(rebasing: rest[frame.payload])
        guard handleFrame(frame.kind, payload, subscriber, now: now) else { return nil }
        at += frame.length
      }
    }
  }

  private func subscribe(_ subscriber: LoadSubscriber) -> Bool {
    var message = ByteBuffer(capacity: 128)
    message.append(#"{"op":"subscribe","id":"s","topics":[""#)
    message.append(text: topicPrefix)
    message.append(decimal: subscriber.topic)
    message.append(#""]"#)
    if let folded = subscriber.webSocketCursor {
      message.append(#","cursor":""#)
      folded.write(into: &message)
      message.append(UInt8(ascii: "\""))
    }
    message.append("}")
    subscriber.socket.enqueue { buffer in message.withUnsafeBytes { WebSocketFrame.write(.text, $0, into: &buffer) } }
    return flush(subscriber)
  }

  private func handleFrame(
    _ kind: WebSocketFrame.Kind, _ payload: UnsafeRawBufferPointer, _ subscriber: LoadSubscriber, now: UInt64
  ) -> Bool {
    switch kind {
    case .text, .binary, .continuation:
      if subscriber.state == .subscribing, payload.position(after: LoadGenerator.subscribedName) != nil {
        if storesCursors { storeCursor(subscriber, payload) }
        markSubscribed(subscriber)
      } else if storesCursors, let position = value(of: LoadGenerator.positionName, in: payload),
        let folded = subscriber.webSocketCursor
      {
        subscriber.webSocketCursor = fold(position, into: folded)
      }
      _ = scan(subscriber, payload, now: now)
    case .ping:
      subscriber.socket.enqueue { WebSocketFrame.write(.pong, payload, into: &$0) }
      return flush(subscriber)
    case .pong: break
    case .close:
      handleDisconnect(subscriber, "the server closed the WebSocket")
      return false
    }
    return true
  }

  private func storeCursor(_ subscriber: LoadSubscriber, _ payload: UnsafeRawBufferPointer) {
    // A subscriber that resumes already has a cursor.
    guard subscriber.webSocketCursor == nil, let text = value(of: LoadGenerator.cursorName, in: payload) else { return }
    do throws(CursorError) {
      subscriber.webSocketCursor = try Cursor(parsing: text)
    } catch {
      addComplaint("'\(text)': \(error)")
    }
  }

  private func fold(_ position: String, into cursor: Cursor) -> Cursor {
    let numbers = position.split(separator: ".")
    guard numbers.count == 2, let shard = UInt16(numbers[0]), let offset = UInt64(numbers[1]) else { return cursor }
    var cursor = cursor
    cursor.advance(to: Position(ShardID(shard), Offset(offset)))
    return cursor
  }

  private func value(of name: [UInt8], in payload: UnsafeRawBufferPointer) -> String? {
    guard let start = payload.position(after: name), let end = payload[start...].firstIndex(of: UInt8(ascii: "\""))
    else {
      return nil
    }
    return String(decoding: payload[start..<end], as: UTF8.self)
  }

  // MARK: Long-polling

  func readResponses(_ subscriber: LoadSubscriber, _ bytes: UnsafeMutableRawBufferPointer, now: UInt64) -> Range<Int>? {
    switch FullResponse.parse(bytes) {
    case .needMore: return 0..<bytes.count
    case .malformed: return handleInvalidResponse(subscriber, "the response is not valid HTTP", bytes)
    case .response(let head, let body, let length):
      guard head.status == 200 || head.status == 204, let cursor = head.cursor else {
        return handleInvalidResponse(subscriber, "the server refuses the subscription", bytes)
      }
      subscriber.cursor = Array(bytes[cursor])
      markSubscribed(subscriber)
      _ = scan(subscriber, UnsafeRawBufferPointer(rebasing: bytes[body]), now: now)
      guard !head.closesConnection else {
        handleDisconnect(subscriber, "the server closed the connection after a response")
        return nil
      }
      subscriber.socket.enqueue { writeSubscribeRequest(subscriber, into: &$0) }
      return flush(subscriber) ? length..<bytes.count : nil
    }
  }
}

extension UnsafeRawBufferPointer {
  /// Returns the offset after the first occurrence of `name`.
  fileprivate func position(after name: [UInt8]) -> Int? {
    guard let base = baseAddress, let first = name.first else { return nil }
    var at = 0
    while at + name.count <= count, let found = memchr(base + at, Int32(first), count - at - name.count + 1) {
      at = UnsafeRawPointer(found) - base
      if memcmp(base + at, name, name.count) == 0 { return at + name.count }
      at += 1
    }
    return nil
  }
}
