import Access
import Core
import Edge
import EdgeKit
import HTTPServer
import MQTTServer

/// Runs a script. Each line is one step, and lines that mean nothing are skipped.
///
/// ```
/// http N METHOD PATH|Header: value||body   a request on connection N; `h2` sends it with HTTP/2
/// ws N TEXT                                a message of tidings.v1
/// mqtt N FIRST FIELDS                      a packet: b1 s2 l4 are numbers of 1, 2 and 4 bytes, tTEXT has a length, rTEXT has none, ( ) have a length
/// raw N BYTES     stall N     close N      any bytes; the client stops or continues to read; it disconnects
/// times N STEP                             repeats a step at once: $I counts from 1, and $J from 0
/// wait SECONDS    restart     crash        time passes; the node stops in order; it is killed
/// cluster         access                   from now on, messages pass through the encoding of links; access rules apply
/// pad N                                    $P has N letters
/// ```
///
/// `<N,FIRST:TEXT>` repeats a text, in which `@` counts from FIRST. `$C` is the cluster, `$O` the last offset of a
/// stream, `$T` a token, and `$L` a line feed.
final class Script {
  private let node = FuzzedNode()
  private var connections: [String: FuzzedNode.Socket] = [:]
  private var padding = 1
  /// Keeps one input quick.
  private static let maximumBytes = 256 << 10
  private var bytesLeft = Script.maximumBytes
  private var secondsLeft = 700

  private static let token = try! TokenSigner(secret: FuzzedNode.secret).sign(claims: Bytes(#"{"sub":"root"}"#))!

  var isLarge: Bool { Self.maximumBytes - bytesLeft > 16 << 10 }

  func run(_ script: [UInt8]) {
    for line in script.split(separator: 10) where bytesLeft > 0 {
      let (verb, rest) = line.cut(at: " ")
      if verb.text == "times" {
        let (count, step) = rest.cut(at: " ")
        for index in 0..<min(count.number, 1100) where bytesLeft > 0 { perform(expand(step, index)[...]) }
      } else {
        perform(expand(line, 0)[...])
      }
      node.settle()
      if node.hasStoredEnough { bytesLeft = 0 }
    }
    // The first start reads the log, and the second one the snapshots.
    node.restart(inOrder: false)
    node.restart(inOrder: true)
    node.stop(inOrder: false)
  }

  private func perform(_ line: ArraySlice<UInt8>) {
    bytesLeft -= line.count + 64
    guard bytesLeft > 0 else { return }
    let (verb, arguments) = line.cut(at: " ")
    let (first, rest) = arguments.cut(at: " ")
    let number = first.number % 4
    switch verb.text {
    case "http": send(http(rest), "http", number)
    case "h2": send(http2(rest, socket("h2", number)), "h2", number)
    case "ws": send(webSocketFrame(rest), "ws", number)
    case "mqtt": send(mqtt(rest), "mqtt", number)
    case "raw": for socket in open(number) { node.send(Array(rest), on: socket) }
    case "stall": for socket in open(number) { node.toggleReading(socket) }
    case "close": for socket in open(number) { node.finish(socket) }
    case "wait":
      let seconds = min(first.number, secondsLeft)
      secondsLeft -= seconds
      node.wait(seconds: seconds)
    case "restart", "crash":
      bytesLeft -= 4 << 10
      node.restart(inOrder: verb.text == "restart")
    case "cluster": node.usesLinks = true
    case "access": node.enforceAccess()
    case "pad": padding = min(first.number, 2000)
    default: break
    }
  }

  private func expand(_ line: ArraySlice<UInt8>, _ index: Int) -> [UInt8] {
    var (rest, result) = (line, [UInt8]())
    while result.count < bytesLeft, let byte = rest.popFirst() {
      if byte == UInt8(ascii: "<") {
        let (repetition, after) = rest.cut(at: ">")
        let (numbers, text) = repetition.cut(at: ":")
        let (count, first) = numbers.cut(at: ",")
        let parts = expand(text, index).split(separator: UInt8(ascii: "@"), omittingEmptySubsequences: false)
        for step in 0..<min(count.number, 70_000) where result.count < bytesLeft {
          result += parts.joined(separator: Array(String(first.number &+ step).utf8))
        }
        rest = after
      } else if byte == UInt8(ascii: "$"), let value = rest.first.flatMap({ variable($0, index) }) {
        result += value.utf8
        rest.removeFirst()
      } else {
        result.append(byte)
      }
    }
    return result
  }

  private func variable(_ name: UInt8, _ index: Int) -> String? {
    switch Unicode.Scalar(name) {
    case "C": "\(FuzzedNode.cluster)"
    case "I": "\(index + 1)"
    case "J": "\(index)"
    case "L": "\n"
    case "O": node.lastStreamOffset
    case "P": String(repeating: "p", count: padding)
    case "T": Self.token
    default: nil
    }
  }

  // MARK: Protocols

  private func open(_ number: Int) -> [FuzzedNode.Socket] {
    ["http", "h2", "ws", "mqtt"].compactMap { connections["\($0)\(number)"] }
  }

  /// Connects if necessary.
  private func socket(_ kind: String, _ number: Int) -> FuzzedNode.Socket {
    if let socket = connections["\(kind)\(number)"], socket.isOpen { return socket }
    let socket = node.connect(kind == "mqtt" ? .mqtt : .http)
    connections["\(kind)\(number)"] = socket
    if kind == "h2" { node.send(Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8) + frame(4, 0, 0, []), on: socket) }
    if kind == "ws" {
      let upgrade =
        "GET /v1/ws|Upgrade: websocket|Connection: Upgrade|Sec-WebSocket-Version: 13|Sec-WebSocket-Protocol: tidings.v1"
      node.send(http(Array((upgrade + "|Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==").utf8)[...]), on: socket)
      node.settle()
    }
    return socket
  }

  private func send(_ bytes: [UInt8], _ kind: String, _ number: Int) { node.send(bytes, on: socket(kind, number)) }

  private func webSocketFrame(_ text: ArraySlice<UInt8>) -> [UInt8] {
    let length =
      text.count < 126
      ? [0x80 | UInt8(text.count)]
      : text.count < 65_536 ? [0xfe] + bigEndian(text.count, 2) : [0xff] + bigEndian(text.count, 8)
    return [0x81] + length + [0, 0, 0, 0] + text
  }

  private func parts(_ request: ArraySlice<UInt8>) -> (
    line: ArraySlice<UInt8>, fields: [ArraySlice<UInt8>], body: ArraySlice<UInt8>
  ) {
    let line = request.cut(at: "|").0
    var rest = request.cut(at: "|").1
    var fields: [ArraySlice<UInt8>] = []
    while let next = rest.first, next != UInt8(ascii: "|") {
      let (field, after) = rest.cut(at: "|")
      fields.append(field)
      rest = after
    }
    return (line, fields, rest.dropFirst())
  }

  private func http(_ request: ArraySlice<UInt8>) -> [UInt8] {
    let (line, fields, body) = parts(request)
    var bytes = Array(line) + " HTTP/1.1\r\nHost: localhost\r\n".utf8
    for field in fields { bytes += field + [13, 10] }
    if !body.isEmpty { bytes += "Content-Length: \(body.count)\r\n".utf8 }
    return bytes + [13, 10] + body
  }

  private func http2(_ request: ArraySlice<UInt8>, _ socket: FuzzedNode.Socket) -> [UInt8] {
    let (line, fields, body) = parts(request)
    let (method, path) = line.cut(at: " ")
    var pairs = [(":method", method.text), (":scheme", "http"), (":authority", "localhost"), (":path", path.text)]
    pairs += fields.map { ($0.cut(at: ":").0.text.lowercased(), $0.cut(at: " ").1.text) }
    func literal(_ text: String) -> [UInt8] {
      (text.utf8.count < 127 ? [UInt8(text.utf8.count)] : [127] + variableLength(text.utf8.count - 127)) + text.utf8
    }
    socket.requests += 1
    let stream = 2 * socket.requests - 1
    var bytes = frame(1, body.isEmpty ? 5 : 4, stream, pairs.flatMap { [0] + literal($0) + literal($1) })
    for start in stride(from: 0, to: body.count, by: 16_384) {
      bytes += frame(0, start + 16_384 >= body.count ? 1 : 0, stream, Array(body.dropFirst(start).prefix(16_384)))
    }
    return bytes
  }

  private func frame(_ type: UInt8, _ flags: UInt8, _ stream: Int, _ payload: [UInt8]) -> [UInt8] {
    bigEndian(payload.count, 3) + [type, flags] + bigEndian(stream, 4) + payload
  }

  private func mqtt(_ packet: ArraySlice<UInt8>) -> [UInt8] {
    let (first, fields) = packet.cut(at: " ")
    var groups: [[UInt8]] = [[]]
    for field in fields.split(separator: 32) {
      let value = field.dropFirst()
      var bytes: [UInt8] = []
      switch Unicode.Scalar(field[field.startIndex]) {
      case "b": bytes = bigEndian(value.number, 1)
      case "s": bytes = bigEndian(value.number, 2)
      case "l": bytes = bigEndian(value.number, 4)
      case "t": bytes = bigEndian(value.count, 2) + value
      case "(": groups.append([])
      case ")" where groups.count > 1:
        let group = groups.removeLast()
        bytes = variableLength(group.count) + group
      default: bytes = Array(value)
      }
      groups[groups.count - 1] += bytes
    }
    let body = Array(groups.joined())
    return bigEndian(first.number, 1) + variableLength(body.count) + body
  }

  private func bigEndian(_ number: Int, _ size: Int) -> [UInt8] {
    (0..<size).reversed().map { UInt8(truncatingIfNeeded: number >> (8 * $0)) }
  }

  private func variableLength(_ number: Int) -> [UInt8] {
    number < 128 ? [UInt8(number)] : [UInt8(number & 127) | 128] + variableLength(number >> 7)
  }
}

extension ArraySlice<UInt8> {
  fileprivate var text: String { String(decoding: self, as: UTF8.self) }
  fileprivate var number: Int { UInt64(text).map { Int(clamping: $0) } ?? 0 }

  /// The bytes before and after the first separator.
  fileprivate func cut(at separator: Unicode.Scalar) -> (Self, Self) {
    guard let index = firstIndex(of: UInt8(ascii: separator)) else { return (self, []) }
    return (self[..<index], self[(index + 1)...])
  }
}
