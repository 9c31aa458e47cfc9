internal import CNGHTTP2
internal import Core

/// Lets a client that knows only HTTP/1.1 speak HTTP/2. It turns each request into frames, and the frames of the
/// response into a chunked response. Its windows are small, so the node often has to wait for them.
final class HTTP2Translator {
  private enum FrameType: UInt8 {
    case data = 0, headers = 1, reset = 3, settings = 4, windowUpdate = 8
  }

  private static let endOfStream: UInt8 = 1
  private static let endOfHeaders: UInt8 = 4
  private static let largestFrame = 16 << 10

  private var inflater: OpaquePointer?
  private var input: [UInt8] = []
  private var nextStream: UInt32 = 1
  private var hasBody = false
  /// What must be sent to the node.
  var output: [UInt8] = Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8)
  /// The node has reset the stream, which HTTP/1.1 can only show by closing the connection.
  private(set) var isBroken = false

  init(window: Int) {
    precondition(nghttp2_hd_inflate_new(&inflater) == 0)
    appendFrame(.settings, stream: 0, [0, 4] + Self.bytes(UInt32(window)))
  }

  deinit { nghttp2_hd_inflate_del(inflater) }

  private static func bytes(_ number: UInt32) -> [UInt8] {
    [24, 16, 8, 0].map { (shift: UInt32) in UInt8(truncatingIfNeeded: number >> shift) }
  }

  private func appendFrame(_ type: FrameType, flags: UInt8 = 0, stream: UInt32, _ payload: [UInt8]) {
    output += Self.bytes(UInt32(payload.count)).suffix(3)
    output += [type.rawValue, flags] + Self.bytes(stream) + payload
  }

  /// Whether HTTP/2 can carry this request, and a translator can express it.
  static func supports(_ request: Bytes) -> Bool { request.count < largestFrame && !request.text.contains("Upgrade: ") }

  func send(_ request: Bytes) {
    let parts = request.text.split(separator: "\r\n\r\n", maxSplits: 1, omittingEmptySubsequences: false)
    let lines = parts[0].split(separator: "\r\n")
    let start = lines[0].split(separator: " ")
    var fields = [(":method", start[0]), (":scheme", "http"), (":authority", "localhost"), (":path", start[1])]
    for line in lines.dropFirst() {
      let name = line.prefix { $0 != ":" }.lowercased()
      if name != "host", name != "connection" { fields.append((name, line.dropFirst(name.count + 2))) }
    }
    var block: [UInt8] = []
    for (name, value) in fields { block += [0] + Self.literal(name[...]) + Self.literal(value) }
    appendFrame(
      .headers, flags: Self.endOfHeaders | (parts[1].isEmpty ? Self.endOfStream : 0), stream: nextStream, block)
    if !parts[1].isEmpty { appendFrame(.data, flags: Self.endOfStream, stream: nextStream, Array(parts[1].utf8)) }
    nextStream += 2
  }

  /// A string of HPACK, without Huffman coding.
  private static func literal(_ text: Substring) -> [UInt8] {
    var length = [UInt8(min(text.utf8.count, 127))]
    var rest = text.utf8.count - 127
    while rest >= 0 {
      length.append(UInt8(rest & 127 | (rest < 128 ? 0 : 128)))
      rest = rest < 128 ? -1 : rest >> 7
    }
    return length + text.utf8
  }

  /// Returns what the bytes from the node are in HTTP/1.1.
  func receive(_ bytes: Bytes) throws(CheckError) -> Bytes {
    input += bytes.array
    var response: [UInt8] = []
    while input.count >= 9, case let end = 9 + input[..<3].reduce(0, { $0 << 8 | Int($1) }), input.count >= end {
      let type = FrameType(rawValue: input[3])
      let flags = input[4]
      let stream = input[5..<9].reduce(0) { $0 << 8 | UInt32($1) }
      let payload = Array(input[9..<end])
      input.removeFirst(end)
      switch type {
      case .headers: response += try head(payload).utf8
      case .data where !payload.isEmpty:
        response += Array("\(String(payload.count, radix: 16))\r\n".utf8) + payload + [13, 10]
        for each in [0, stream] { appendFrame(.windowUpdate, stream: each, Self.bytes(UInt32(payload.count))) }
      case .settings where flags == 0: appendFrame(.settings, flags: 1, stream: 0, [])
      // Without an error, it only says that the rest of the request is not needed.
      case .reset: isBroken = isBroken || payload != [0, 0, 0, 0]
      default: break
      }
      if type == .headers || type == .data, flags & Self.endOfStream != 0, hasBody { response += "0\r\n\r\n".utf8 }
    }
    return Bytes(response)
  }

  private func head(_ block: [UInt8]) throws(CheckError) -> String {
    var text = ""
    var rest = block[...]
    var flags: Int32 = 0
    while flags & Int32(NGHTTP2_HD_INFLATE_FINAL.rawValue) == 0 {
      var field = nghttp2_nv()
      let used = rest.withUnsafeBufferPointer {
        nghttp2_hd_inflate_hd2(inflater, &field, &flags, $0.baseAddress, $0.count, 1)
      }
      guard used >= 0 else { throw CheckError("received invalid HTTP/2 headers") }
      rest = rest.dropFirst(used)
      guard flags & Int32(NGHTTP2_HD_INFLATE_EMIT.rawValue) != 0 else { continue }
      let name = String(decoding: UnsafeBufferPointer(start: field.name, count: field.namelen), as: UTF8.self)
      let value = String(decoding: UnsafeBufferPointer(start: field.value, count: field.valuelen), as: UTF8.self)
      if name == ":status" {
        text += "HTTP/1.1 \(value) -\r\n"
        hasBody = value != "204" && value != "304"
      } else if name != "content-length" {
        text += "\(name): \(value)\r\n"
      }
    }
    nghttp2_hd_inflate_end_headers(inflater)
    return text + (hasBody ? "Transfer-Encoding: chunked\r\n\r\n" : "\r\n")
  }
}
