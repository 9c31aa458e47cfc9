internal import CNGHTTP2
public import Core

/// What happens on the streams of a connection. Do not call `receive` or `appendOutput` from these functions.
public protocol HTTP2StreamHandler: AnyObject {
  /// A request has begun. `hasBody` is whether data or the end of the body follows.
  func requestArrived(_ request: HTTP2Request, on stream: Int32, hasBody: Bool)
  func dataReceived(_ data: UnsafeRawBufferPointer, on stream: Int32)
  /// The client sends nothing more on this stream.
  func inputEnded(on stream: Int32)
  /// The stream has ended in both directions, or was reset.
  func streamClosed(_ stream: Int32, isReset: Bool)
  /// Copies output of the stream. `isEnd` is whether nothing follows.
  func takeOutput(of stream: Int32, into target: UnsafeMutableRawBufferPointer) -> (count: Int, isEnd: Bool)
}

/// The server's side of an HTTP/2 connection (RFC 9113), with nghttp2. It is pure: bytes go in and come out.
///
/// nghttp2 checks the protocol, compresses fields, and follows the flow control of the client. It also ends connections
/// with too many unanswered PING and SETTINGS frames.
public final class HTTP2Server {
  public struct Limits: Sendable {
    public var streams: UInt32 = 100
    /// Bytes of a request's fields. Compressed fields can be much larger than what was received.
    public var head = 64 << 10
    /// The flow-control window of a stream: how many bytes the client can send before the application has consumed
    /// them.
    public var streamWindow: UInt32 = 64 << 10
    public var connectionWindow: Int32 = 1 << 20
    /// How many streams can end early within `resetPeriod`. This defends against rapid resets: a cancelled or invalid
    /// request costs the client almost nothing, and the server much more.
    public var resets = 200
    public var resetPeriod = TimeSpan.seconds(10)
    public init() {}
  }

  /// How a client begins.
  public static let prefacePrefix: StaticString = "PRI * HTTP/2.0\r\n"

  private unowned let handler: any HTTP2StreamHandler
  private let limits: Limits
  /// nghttp2's state, an `nghttp2_session`.
  private var session: OpaquePointer?
  /// Requests whose fields have not all arrived.
  private var requests: [Int32: HTTP2Request] = [:] { didSet { if requests.isEmpty { headBegan = nil } } }
  /// Since when a request's fields have been incomplete.
  private(set) public var headBegan: RunningInstant?
  /// The number of the next stream, if the client omits none.
  private var nextStream: Int32 = 1
  /// The last range of stream numbers that the client has skipped. It must not open them any more.
  private var omittedStreams: Range<Int32> = 0..<0
  /// Streams whose response is complete while their request is not, and since when.
  private var answeredEarly: [(stream: Int32, at: RunningInstant)] = []
  private var isFinishing = false
  private var resets = 0
  private var resetsCountedAt = RunningInstant.zero
  /// When the current input arrived.
  private var time = RunningInstant.zero

  public init(_ handler: any HTTP2StreamHandler, limits: Limits = Limits()) {
    self.handler = handler
    self.limits = limits
    var options: OpaquePointer?
    nghttp2_option_new(&options)
    // The client may send more only when the application has taken what has arrived.
    nghttp2_option_set_no_auto_window_update(options, 1)
    nghttp2_option_set_peer_max_concurrent_streams(options, 100)
    let result = nghttp2_session_server_new2(
      &session, HTTP2Callbacks.shared.table, Unmanaged.passUnretained(self).toOpaque(), options)
    nghttp2_option_del(options)
    precondition(result == 0, "nghttp2 has no memory for a connection")
    let settings = [
      nghttp2_settings_entry(
        settings_id: Int32(NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS.rawValue), value: limits.streams),
      nghttp2_settings_entry(
        settings_id: Int32(NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE.rawValue), value: limits.streamWindow),
      nghttp2_settings_entry(
        settings_id: Int32(NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE.rawValue), value: UInt32(limits.head)),
      nghttp2_settings_entry(settings_id: Int32(NGHTTP2_SETTINGS_ENABLE_CONNECT_PROTOCOL.rawValue), value: 1),
    ]
    nghttp2_submit_settings(session, UInt8(NGHTTP2_FLAG_NONE.rawValue), settings, settings.count)
    nghttp2_session_set_local_window_size(session, UInt8(NGHTTP2_FLAG_NONE.rawValue), 0, limits.connectionWindow)
  }

  deinit { nghttp2_session_del(session) }

  // MARK: Input and output

  /// Handles input.
  public func receive(_ input: UnsafeRawBufferPointer, at now: RunningInstant) {
    time = now
    let result = nghttp2_session_mem_recv(session, input.baseAddress?.assumingMemoryBound(to: UInt8.self), input.count)
    if result < 0 { nghttp2_session_terminate_session(session, UInt32(NGHTTP2_PROTOCOL_ERROR.rawValue)) }
  }

  /// Appends output until there is none, or `buffer` has `limit` bytes.
  public func appendOutput(to buffer: inout ByteBuffer, limit: Int) {
    while buffer.count < limit {
      var start: UnsafePointer<UInt8>?
      let count = nghttp2_session_mem_send(session, &start)
      guard count > 0, let start else { return }
      buffer.append(UnsafeRawBufferPointer(start: start, count: count))
    }
  }

  /// Whether the connection goes on. If not, and there is no output, close it.
  public var isOpen: Bool { nghttp2_session_want_read(session) != 0 || nghttp2_session_want_write(session) != 0 }

  // MARK: Streams

  /// Sends the head of a response. Its body comes from `takeOutput`.
  public func respond(on stream: Int32, status: Int, _ fields: [(name: Bytes, value: Bytes)], hasBody: Bool) {
    let all = [(name: Bytes(":status"), value: Bytes("\(status)"))] + fields
    // nghttp2 copies the texts before it returns.
    let entries = all.map { field in
      nghttp2_nv(
        name: UnsafeMutableRawPointer(mutating: field.name.readPointer).assumingMemoryBound(to: UInt8.self),
        value: UnsafeMutableRawPointer(mutating: field.value.readPointer).assumingMemoryBound(to: UInt8.self),
        namelen: field.name.count, valuelen: field.value.count, flags: UInt8(NGHTTP2_NV_FLAG_NONE.rawValue))
    }
    withExtendedLifetime(all) {
      guard hasBody else {
        nghttp2_submit_response(session, stream, entries, entries.count, nil)
        return
      }
      var provider = nghttp2_data_provider(source: nghttp2_data_source(), read_callback: HTTP2Callbacks.readOutput)
      nghttp2_submit_response(session, stream, entries, entries.count, &provider)
    }
  }

  /// The stream has output again, after `takeOutput` had none.
  public func resume(_ stream: Int32) { nghttp2_session_resume_data(session, stream) }

  /// The application has taken this many bytes, so the client may send as many more.
  public func consume(_ count: Int, of stream: Int32) { nghttp2_session_consume(session, stream, count) }

  /// How many bytes of the response the client accepts on this stream now.
  public func sendWindow(of stream: Int32) -> Int {
    max(0, Int(nghttp2_session_get_stream_remote_window_size(session, stream)))
  }

  /// Cancels the requests that were answered before `time` and have not ended yet (RFC 9113, section 8.1). Call this
  /// regularly.
  ///
  /// They are not cancelled at once, because some clients, such as curl, then discard the response.
  public func cancelRequests(answeredBefore time: RunningInstant) {
    while let first = answeredEarly.first, first.at < time { cancel(answeredEarly.removeFirst().stream) }
  }

  private func cancel(_ stream: Int32) {
    nghttp2_submit_rst_stream(session, UInt8(NGHTTP2_FLAG_NONE.rawValue), stream, UInt32(NGHTTP2_NO_ERROR.rawValue))
  }

  /// Ends a stream whose response is not complete.
  public func reset(_ stream: Int32) {
    nghttp2_submit_rst_stream(
      session, UInt8(NGHTTP2_FLAG_NONE.rawValue), stream, UInt32(NGHTTP2_INTERNAL_ERROR.rawValue))
  }

  /// Asks the client to send further requests over another connection. The current ones are completed.
  public func finish() {
    isFinishing = true
    cancelRequests(answeredBefore: RunningInstant(nanoseconds: .max))
    let last = nghttp2_session_get_last_proc_stream_id(session)
    nghttp2_submit_goaway(session, UInt8(NGHTTP2_FLAG_NONE.rawValue), last, UInt32(NGHTTP2_NO_ERROR.rawValue), nil, 0)
  }

  // MARK: Events of nghttp2

  fileprivate static func of(_ context: UnsafeMutableRawPointer?) -> HTTP2Server {
    guard let context else { preconditionFailure("nghttp2 has lost the connection") }
    return Unmanaged<HTTP2Server>.fromOpaque(context).takeUnretainedValue()
  }

  fileprivate func frameBegins(_ frame: nghttp2_frame_hd) {
    guard frame.type == UInt8(NGHTTP2_HEADERS.rawValue) else { return }
    if frame.stream_id >= nextStream {
      if frame.stream_id > nextStream { omittedStreams = nextStream..<frame.stream_id }
      nextStream = min(frame.stream_id, .max - 2) + 2
    } else if omittedStreams.contains(frame.stream_id) {
      nghttp2_session_terminate_session(session, UInt32(NGHTTP2_PROTOCOL_ERROR.rawValue))
    }
  }

  fileprivate func headBegins(_ frame: nghttp2_frame) {
    // Fields after the body have no meaning here.
    guard frame.headers.cat == NGHTTP2_HCAT_REQUEST else { return }
    requests[frame.hd.stream_id] = HTTP2Request()
    headBegan = time
  }

  /// Returns false if the head is too large.
  fileprivate func fieldArrived(_ stream: Int32, _ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer)
    -> Bool
  {
    requests[stream]?.add(name, value)
    return requests[stream].map { $0.size <= limits.head } ?? true
  }

  fileprivate func frameArrived(_ frame: nghttp2_frame) {
    let stream = frame.hd.stream_id
    let isLast = frame.hd.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0
    if frame.hd.type == UInt8(NGHTTP2_HEADERS.rawValue), let request = requests.removeValue(forKey: stream) {
      return handler.requestArrived(request, on: stream, hasBody: !isLast)
    }
    if isLast, frame.hd.type == UInt8(NGHTTP2_DATA.rawValue) || frame.hd.type == UInt8(NGHTTP2_HEADERS.rawValue) {
      handler.inputEnded(on: stream)
    }
    if frame.hd.type == UInt8(NGHTTP2_RST_STREAM.rawValue) { countReset() }
  }

  fileprivate func frameSent(_ frame: nghttp2_frame) {
    if frame.hd.type == UInt8(NGHTTP2_RST_STREAM.rawValue),
      frame.rst_stream.error_code != UInt32(NGHTTP2_NO_ERROR.rawValue)
    {
      countReset()
    }
    let stream = frame.hd.stream_id
    let isResponseComplete =
      frame.hd.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0
      && (frame.hd.type == UInt8(NGHTTP2_DATA.rawValue) || frame.hd.type == UInt8(NGHTTP2_HEADERS.rawValue))
    guard isResponseComplete, nghttp2_session_get_stream_remote_close(session, stream) == 0 else { return }
    if isFinishing { cancel(stream) } else { answeredEarly.append((stream, time)) }
  }

  private func countReset() {
    if time - resetsCountedAt > limits.resetPeriod {
      resets = 0
      resetsCountedAt = time
    }
    resets += 1
    if resets > limits.resets { nghttp2_session_terminate_session(session, UInt32(NGHTTP2_ENHANCE_YOUR_CALM.rawValue)) }
  }

  fileprivate func dataArrived(_ stream: Int32, _ data: UnsafeRawBufferPointer) {
    handler.dataReceived(data, on: stream)
  }

  fileprivate func streamEnded(_ stream: Int32, _ code: UInt32) {
    requests[stream] = nil
    answeredEarly.removeAll { $0.stream == stream }
    handler.streamClosed(stream, isReset: code != UInt32(NGHTTP2_NO_ERROR.rawValue))
  }

  fileprivate func takeOutput(_ stream: Int32, _ target: UnsafeMutableRawBufferPointer) -> (count: Int, isEnd: Bool) {
    handler.takeOutput(of: stream, into: target)
  }
}

/// The functions that nghttp2 calls.
private final class HTTP2Callbacks: @unchecked Sendable {
  static let shared = HTTP2Callbacks()
  let table: OpaquePointer

  private init() {
    var table: OpaquePointer?
    nghttp2_session_callbacks_new(&table)
    guard let table else { preconditionFailure("nghttp2 has no memory for its callbacks") }
    self.table = table
    nghttp2_session_callbacks_set_on_begin_frame_callback(table) { _, frame, server in
      HTTP2Server.of(server).frameBegins(frame!.pointee)
      return 0
    }
    nghttp2_session_callbacks_set_on_begin_headers_callback(table) { _, frame, server in
      HTTP2Server.of(server).headBegins(frame!.pointee)
      return 0
    }
    nghttp2_session_callbacks_set_on_header_callback(table) {
      _, frame, name, nameLength, value, valueLength, _, server in
      let isAccepted = HTTP2Server.of(server).fieldArrived(
        frame!.pointee.hd.stream_id, UnsafeRawBufferPointer(start: name, count: nameLength),
        UnsafeRawBufferPointer(start: value, count: valueLength))
      return isAccepted ? 0 : Int32(NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE.rawValue)
    }
    nghttp2_session_callbacks_set_on_frame_recv_callback(table) { _, frame, server in
      HTTP2Server.of(server).frameArrived(frame!.pointee)
      return 0
    }
    nghttp2_session_callbacks_set_on_frame_send_callback(table) { _, frame, server in
      HTTP2Server.of(server).frameSent(frame!.pointee)
      return 0
    }
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(table) { _, _, stream, data, length, server in
      HTTP2Server.of(server).dataArrived(stream, UnsafeRawBufferPointer(start: data, count: length))
      return 0
    }
    nghttp2_session_callbacks_set_on_stream_close_callback(table) { _, stream, code, server in
      HTTP2Server.of(server).streamEnded(stream, code)
      return 0
    }
  }

  static let readOutput: nghttp2_data_source_read_callback = { _, stream, target, length, flags, _, server in
    let (count, isEnd) = HTTP2Server.of(server).takeOutput(
      stream, UnsafeMutableRawBufferPointer(start: target, count: length))
    if isEnd { flags!.pointee |= UInt32(NGHTTP2_DATA_FLAG_EOF.rawValue) }
    return count == 0 && !isEnd ? Int(NGHTTP2_ERR_DEFERRED.rawValue) : count
  }
}
