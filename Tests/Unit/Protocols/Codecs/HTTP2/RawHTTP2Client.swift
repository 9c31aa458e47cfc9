import CNGHTTP2
import Core

@testable import HTTP2

/// A client that writes its frames byte by byte, so that it can also send wrong ones.
final class RawHTTP2Client {
  enum Kind: UInt8 {
    case data, headers, priority, reset, settings, pushPromise, ping, goAway, windowUpdate, continuation
  }

  struct Frame {
    var kind: Kind?
    var flags: UInt8
    var stream: Int32
    var payload: [UInt8]

    /// The number at `offset`, such as the error code of a reset at 0 or of a GOAWAY at 4.
    func number(at offset: Int = 0) -> UInt32 { payload[offset..<offset + 4].reduce(0) { $0 << 8 | UInt32($1) } }
    var isLast: Bool { flags & 1 != 0 }
  }

  static let start = Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8) + frame(.settings)

  static func frame(_ kind: Kind, flags: UInt8 = 0, stream: Int32 = 0, _ payload: [UInt8] = []) -> [UInt8] {
    let length = payload.count
    let head = [UInt8(length >> 16), UInt8(length >> 8 & 255), UInt8(length & 255), kind.rawValue, flags]
    return head + bytes(UInt32(stream)) + payload
  }

  static func bytes(_ number: UInt32) -> [UInt8] { [24, 16, 8, 0].map { UInt8(truncatingIfNeeded: number >> $0) } }

  /// A field that is not compressed (RFC 7541, section 6.2.2). Both texts must be shorter than 127 bytes.
  static func field(_ name: String, _ value: String) -> [UInt8] {
    [0, UInt8(name.utf8.count)] + name.utf8 + [UInt8(value.utf8.count)] + value.utf8
  }

  static func request(
    _ method: String, _ path: String, on stream: Int32, isLast: Bool = true, more fields: [UInt8] = []
  ) -> [UInt8] {
    let head =
      field(":method", method) + field(":scheme", "http") + field(":path", path) + field(":authority", "localhost")
    return frame(.headers, flags: isLast ? 5 : 4, stream: stream, head + fields)
  }

  // MARK: Responses

  private var received: [UInt8] = []
  private var inflater: OpaquePointer?

  init() { precondition(nghttp2_hd_inflate_new(&inflater) == 0) }
  deinit { nghttp2_hd_inflate_del(inflater) }

  /// Takes all output of `server`.
  func frames(from server: HTTP2Server) -> [Frame] {
    var output = ByteBuffer()
    server.appendOutput(to: &output, limit: .max)
    received += output.withUnsafeBytes { Array($0) }
    var frames: [Frame] = []
    while received.count >= 9 {
      let length = Int(received[0]) << 16 | Int(received[1]) << 8 | Int(received[2])
      guard received.count >= 9 + length else { break }
      let stream = received[5..<9].reduce(0) { $0 << 8 | Int32($1) }
      frames.append(
        Frame(
          kind: Kind(rawValue: received[3]), flags: received[4], stream: stream,
          payload: Array(received[9..<9 + length])))
      received.removeFirst(9 + length)
    }
    return frames
  }

  /// The fields of a response as lines.
  func fields(of frame: Frame) -> [String] {
    var lines: [String] = []
    var rest = frame.payload[...]
    while true {
      var field = nghttp2_nv()
      var flags: Int32 = 0
      let count = rest.withUnsafeBytes {
        nghttp2_hd_inflate_hd2(
          inflater, &field, &flags, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), $0.count, 1)
      }
      guard count >= 0 else { return lines + ["error \(count)"] }
      rest = rest.dropFirst(count)
      if flags & Int32(NGHTTP2_HD_INFLATE_EMIT.rawValue) != 0 {
        let name = UnsafeBufferPointer(start: field.name, count: field.namelen)
        let value = UnsafeBufferPointer(start: field.value, count: field.valuelen)
        lines.append("\(String(decoding: name, as: UTF8.self)): \(String(decoding: value, as: UTF8.self))")
      }
      if flags & Int32(NGHTTP2_HD_INFLATE_FINAL.rawValue) != 0 {
        nghttp2_hd_inflate_end_headers(inflater)
        return lines
      }
    }
  }
}
