internal import CNGHTTP2
internal import Core

/// What `HTTP2Server` needs to know of a frame.
struct HTTP2Frame {
  enum Kind { case data, headers, reset, other }

  let kind: Kind
  let stream: Int32
  let endsStream: Bool

  fileprivate init(_ header: nghttp2_frame_hd) {
    kind =
      switch UInt32(header.type) {
      case NGHTTP2_DATA.rawValue: .data
      case NGHTTP2_HEADERS.rawValue: .headers
      case NGHTTP2_RST_STREAM.rawValue: .reset
      default: .other
      }
    stream = header.stream_id
    endsStream = (kind == .data || kind == .headers) && header.flags & UInt8(NGHTTP2_FLAG_END_STREAM.rawValue) != 0
  }
}

/// The error codes that the server sends (RFC 9113, section 7).
enum HTTP2ErrorCode: UInt32 {
  case noError = 0
  case protocolError = 1
  case internalError = 2
  case enhanceYourCalm = 11
}

/// All calls of this module into nghttp2, and all calls back.
///
/// The session exists from `init` to `deinit`, and nobody else has its address. Bytes pass in both directions with the
/// length that their owner gives, and become spans at once.
@safe struct NGHTTP2Session: ~Copyable {
  private let session: OpaquePointer?
  private static let noFlags = UInt8(NGHTTP2_FLAG_NONE.rawValue)

  init(_ limits: HTTP2Server.Limits) {
    var options: OpaquePointer?
    unsafe nghttp2_option_new(&options)
    // The client may send more only when the application has taken what has arrived.
    unsafe nghttp2_option_set_no_auto_window_update(options, 1)
    unsafe nghttp2_option_set_peer_max_concurrent_streams(options, 100)
    var session: OpaquePointer?
    let result = unsafe nghttp2_session_server_new2(&session, Callbacks.shared.table, nil, options)
    unsafe nghttp2_option_del(options)
    precondition(result == 0, "nghttp2 has no memory for a connection")
    let settings = [
      (NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, limits.streams),
      (NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, limits.streamWindow),
      (NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, UInt32(limits.head)),
      (NGHTTP2_SETTINGS_ENABLE_CONNECT_PROTOCOL, 1),
    ].map { nghttp2_settings_entry(settings_id: Int32($0.rawValue), value: $1) }
    unsafe nghttp2_submit_settings(session, Self.noFlags, settings, settings.count)
    unsafe nghttp2_session_set_local_window_size(session, Self.noFlags, 0, limits.connectionWindow)
    unsafe self.session = session
  }

  deinit { unsafe nghttp2_session_del(session) }

  /// `owner` must be the server that holds this session, because the session does not retain it.
  func reportEvents(to owner: HTTP2Server) {
    unsafe nghttp2_session_set_user_data(session, Unmanaged.passUnretained(owner).toOpaque())
  }

  /// Returns false if the input violates the protocol.
  func receive(_ input: RawSpan) -> Bool {
    unsafe input.withUnsafeBytes {
      unsafe nghttp2_session_mem_recv(session, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), $0.count) >= 0
    }
  }

  /// Appends the next piece of output. Returns false if there is none.
  func appendOutput(to buffer: inout ByteBuffer) -> Bool {
    var start: UnsafePointer<UInt8>?
    let count = unsafe nghttp2_session_mem_send(session, &start)
    if count > 0 { unsafe buffer.append(UnsafeRawBufferPointer(start: start, count: count)) }
    return count > 0
  }

  func respond(on stream: Int32, _ fields: [(name: Bytes, value: Bytes)], hasBody: Bool) {
    // nghttp2 copies the texts before it returns.
    defer { extendLifetime(fields) }
    let entries = unsafe fields.map { field in
      unsafe nghttp2_nv(
        name: UnsafeMutableRawPointer(mutating: field.name.readPointer).assumingMemoryBound(to: UInt8.self),
        value: UnsafeMutableRawPointer(mutating: field.value.readPointer).assumingMemoryBound(to: UInt8.self),
        namelen: field.name.count, valuelen: field.value.count, flags: UInt8(NGHTTP2_NV_FLAG_NONE.rawValue))
    }
    guard hasBody else {
      unsafe nghttp2_submit_response(session, stream, entries, entries.count, nil)
      return
    }
    var provider = unsafe nghttp2_data_provider(source: nghttp2_data_source(), read_callback: Callbacks.readOutput)
    unsafe nghttp2_submit_response(session, stream, entries, entries.count, &provider)
  }

  var isOpen: Bool { unsafe nghttp2_session_want_read(session) != 0 || nghttp2_session_want_write(session) != 0 }

  func resume(_ stream: Int32) { unsafe nghttp2_session_resume_data(session, stream) }

  func consume(_ count: Int, of stream: Int32) { unsafe nghttp2_session_consume(session, stream, count) }

  func sendWindow(of stream: Int32) -> Int {
    Int(unsafe nghttp2_session_get_stream_remote_window_size(session, stream))
  }

  func isStillReceiving(_ stream: Int32) -> Bool {
    unsafe nghttp2_session_get_stream_remote_close(session, stream) == 0
  }

  func reset(_ stream: Int32, _ code: HTTP2ErrorCode) {
    unsafe nghttp2_submit_rst_stream(session, Self.noFlags, stream, code.rawValue)
  }

  /// Tells the client that no further stream is accepted.
  func goAway() {
    let last = unsafe nghttp2_session_get_last_proc_stream_id(session)
    unsafe nghttp2_submit_goaway(session, Self.noFlags, last, HTTP2ErrorCode.noError.rawValue, nil, 0)
  }

  func terminate(_ code: HTTP2ErrorCode) { unsafe nghttp2_session_terminate_session(session, code.rawValue) }
}

/// The functions that nghttp2 calls.
@safe private final class Callbacks: @unchecked Sendable {
  static let shared = Callbacks()
  let table: OpaquePointer?

  private init() {
    var table: OpaquePointer?
    let result = unsafe nghttp2_session_callbacks_new(&table)
    precondition(result == 0, "nghttp2 has no memory for its callbacks")
    unsafe self.table = table
    unsafe nghttp2_session_callbacks_set_on_begin_frame_callback(table) { _, header, owner in
      unsafe Callbacks.server(owner).frameBegins(HTTP2Frame(header!.pointee))
      return 0
    }
    unsafe nghttp2_session_callbacks_set_on_begin_headers_callback(table) { _, frame, owner in
      // Fields after the body have no meaning here.
      guard unsafe frame!.pointee.headers.cat == NGHTTP2_HCAT_REQUEST else { return 0 }
      unsafe Callbacks.server(owner).headBegins(frame!.pointee.hd.stream_id)
      return 0
    }
    unsafe nghttp2_session_callbacks_set_on_header_callback(table) {
      _, frame, name, nameLength, value, valueLength, _, owner in
      let name = unsafe UnsafeRawBufferPointer(start: name, count: nameLength)
      let value = unsafe UnsafeRawBufferPointer(start: value, count: valueLength)
      let isAccepted = unsafe Callbacks.server(owner).fieldArrived(frame!.pointee.hd.stream_id, name.bytes, value.bytes)
      return isAccepted ? 0 : Int32(NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE.rawValue)
    }
    unsafe nghttp2_session_callbacks_set_on_frame_recv_callback(table) { _, frame, owner in
      unsafe Callbacks.server(owner).frameArrived(HTTP2Frame(frame!.pointee.hd))
      return 0
    }
    unsafe nghttp2_session_callbacks_set_on_frame_send_callback(table) { _, frame, owner in
      let sent = unsafe HTTP2Frame(frame!.pointee.hd)
      let isError =
        unsafe sent.kind == .reset && frame!.pointee.rst_stream.error_code != HTTP2ErrorCode.noError.rawValue
      unsafe Callbacks.server(owner).frameSent(sent, reportsError: isError)
      return 0
    }
    unsafe nghttp2_session_callbacks_set_on_data_chunk_recv_callback(table) { _, _, stream, data, length, owner in
      let data = unsafe UnsafeRawBufferPointer(start: data, count: length)
      unsafe Callbacks.server(owner).handler.dataReceived(data.bytes, on: stream)
      return 0
    }
    unsafe nghttp2_session_callbacks_set_on_stream_close_callback(table) { _, stream, code, owner in
      unsafe Callbacks.server(owner).streamEnded(stream, isReset: code != HTTP2ErrorCode.noError.rawValue)
      return 0
    }
  }

  static let readOutput: nghttp2_data_source_read_callback = { _, stream, start, length, flags, _, owner in
    let memory = unsafe UnsafeMutableRawBufferPointer(start: start, count: length)
    var target = unsafe MutableRawSpan(_unsafeBytes: memory)
    let (count, isEnd) = unsafe Callbacks.server(owner).handler.takeOutput(of: stream, into: &target)
    if isEnd { unsafe flags!.pointee |= UInt32(NGHTTP2_DATA_FLAG_EOF.rawValue) }
    return count == 0 && !isEnd ? Int(NGHTTP2_ERR_DEFERRED.rawValue) : count
  }

  private static func server(_ owner: UnsafeMutableRawPointer?) -> HTTP2Server {
    guard let owner = unsafe owner else { preconditionFailure("nghttp2 has lost the connection") }
    return unsafe Unmanaged<HTTP2Server>.fromOpaque(owner).takeUnretainedValue()
  }
}
