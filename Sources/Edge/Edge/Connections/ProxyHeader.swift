internal import Core
internal import EdgeKit

/// The result of parsing the start of a connection as a header of the PROXY protocol, version 1 or 2.
///
/// Where the header is expected, it is mandatory. If it were optional, a client could send its own header through the
/// proxy and forge its address.
enum ProxyHeader: Equatable {
  /// At least this many more bytes belong to the header.
  case needs(Int)
  /// The address is nil if the proxy connects for itself, for example for a health check, or does not know it.
  case complete(RemoteAddress?)
  case invalid

  private static let textStart = Array("PROXY ".utf8)
  private static let binaryStart = Array("\r\n\r\n\0\r\nQUIT\n".utf8)
  /// `PROXY UNKNOWN` and the end of the line.
  private static let shortestText = 15
  private static let longestText = 107
  private static let binaryHead = 16
  /// Leaves room for the extra fields that some load balancers add.
  private static let longestBinary = 4096

  /// Parses the bytes so far. The caller must not read more bytes than earlier `needs` results have asked for.
  init(_ bytes: [UInt8]) {
    func begins(with start: [UInt8]) -> Bool { zip(bytes, start).allSatisfy(==) }
    self =
      begins(with: Self.textStart) ? Self.text(bytes) : begins(with: Self.binaryStart) ? Self.binary(bytes) : .invalid
  }

  /// `PROXY TCP4 192.0.2.7 10.0.0.11 51234 1883`
  private static func text(_ bytes: [UInt8]) -> ProxyHeader {
    guard bytes.count >= shortestText else { return .needs(shortestText - bytes.count) }
    guard bytes.suffix(2) == [0x0d, 0x0a] else {
      let missing = bytes.last == 0x0d ? 1 : 2
      return bytes.count + missing <= longestText && !bytes.contains(0x0a) ? .needs(missing) : .invalid
    }
    let words = bytes.dropLast(2).split(separator: 0x20, omittingEmptySubsequences: false).map {
      String(decoding: $0, as: UTF8.self)
    }
    if words[1] == "UNKNOWN" { return .complete(nil) }
    guard words.count == 6, words[1] == "TCP4" || words[1] == "TCP6", let port = UInt16(words[4]),
      let address = RemoteAddress(host: words[2], port: port)
    else { return .invalid }
    return .complete(address)
  }

  /// Parses version 2: signature, version and command, family, length, both addresses, both ports, and extra fields.
  private static func binary(_ bytes: [UInt8]) -> ProxyHeader {
    func number(at start: Int, count: Int) -> UInt64 { bytes[start..<start + count].reduce(0) { $0 << 8 | UInt64($1) } }
    guard bytes.count >= binaryHead else { return .needs(binaryHead - bytes.count) }
    let isLocal = bytes[12] == 0x20
    let length = binaryHead + Int(number(at: 14, count: 2))
    guard isLocal || bytes[12] == 0x21, length <= longestBinary else { return .invalid }
    guard bytes.count >= length else { return .needs(length - bytes.count) }
    let isV4 = bytes[13] == 0x11
    let isV6 = bytes[13] == 0x21
    guard !isLocal, isV4 || isV6 else { return .complete(nil) }
    let portStart = binaryHead + (isV4 ? 8 : 32)
    guard length >= portStart + 4 else { return .invalid }
    let port = UInt16(number(at: portStart, count: 2))
    if isV4 {
      return .complete(RemoteAddress(high: 0, low: 0xffff << 32 | number(at: binaryHead, count: 4), port: port))
    }
    return .complete(
      RemoteAddress(high: number(at: binaryHead, count: 8), low: number(at: binaryHead + 8, count: 8), port: port))
  }
}

/// Reads the PROXY header of a new connection, then hands the connection to the `next` protocol. It never reads past
/// the header, because the following bytes may be a TLS handshake.
final class ProxyHeaderReader: ClientProtocol {
  static let timeout = TimeSpan.seconds(10)

  private let next: any ClientProtocol
  private var bytes: [UInt8] = []

  init(before next: any ClientProtocol) { self.next = next }

  var profile: ClientProfile { ClientProfile(next.profile.transport) }

  /// The edge calls `read` instead of `receive`.
  func isInputPaused(_ client: Client) -> Bool { true }
  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { 0 }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started: client.setTimer(after: Self.timeout)
    case .timer: refuse(client)
    default: client.handleByDefault(event)
    }
  }

  func read(_ connection: Connection) {
    let edge = connection.edge
    while true {
      switch ProxyHeader(bytes) {
      case .needs(let count):
        switch edge.sockets.receiveUnencrypted(
          from: connection.socket, into: UnsafeMutableRawBufferPointer(rebasing: edge.readBuffer[..<count]))
        {
        case .bytes(let count, _): bytes += edge.readBuffer[..<count]
        case .wouldBlock: return
        // Many proxies check the health of a node by connecting.
        case .closed, .failed: return bytes.isEmpty ? connection.close() : refuse(connection)
        }
      case .complete(let address):
        if let address { connection.address = address }
        connection.updatePlace()
        connection.clearTimer()
        connection.speak(next)
        return edge.start(connection)
      case .invalid: return refuse(connection)
      }
    }
  }

  private func refuse(_ client: Client) {
    client.recordRefusal(
      .invalid,
      "A trusted proxy did not send a valid PROXY protocol header. Enable the protocol on the proxy, or change --proxy-protocol."
    )
    client.close()
  }
}
