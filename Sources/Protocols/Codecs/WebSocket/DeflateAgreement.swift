public import Core

/// The negotiated parameters of the extension permessage-deflate (RFC 7692, section 7).
///
/// The parameters always include `server_no_context_takeover` and `client_no_context_takeover`. A message is therefore
/// compressed once for all connections, and one inflater serves all of them. The server never asks a client for a
/// smaller window, because the shared inflater always has the largest one.
public struct DeflateAgreement: Equatable, Sendable {
  /// Clients that are built on zlib cannot set up a window of 8 bits.
  private static let serverWindows = 9...Deflater.windowBits

  /// The size of the server's compression window, 9 to 15 bits.
  public var serverWindowBits: Int
  /// Whether the client specified the window size. The response must then repeat it.
  public var repeatsServerWindow: Bool

  public init(serverWindowBits: Int = 15, repeatsServerWindow: Bool = false) {
    self.serverWindowBits = serverWindowBits
    self.repeatsServerWindow = repeatsServerWindow
  }

  /// Returns the first supported offer in a client's `Sec-WebSocket-Extensions` value, or nil if there is none.
  public static func accept(offers: RawSpan) -> DeflateAgreement? {
    var scanner = FieldScanner(offers)
    while !scanner.isAtEnd {
      if let parameters = DeflateParameters(&scanner), let agreement = accept(parameters) { return agreement }
      scanner.skipElement()
    }
    return nil
  }

  private static func accept(_ offer: DeflateParameters) -> DeflateAgreement? {
    guard let bits = offer.serverWindowBits else { return DeflateAgreement() }
    guard serverWindows.contains(bits) else { return nil }
    return DeflateAgreement(serverWindowBits: bits, repeatsServerWindow: true)
  }

  /// Appends the response to the accepted offer.
  public func append(into buffer: inout ByteBuffer) {
    buffer.append("permessage-deflate; server_no_context_takeover; client_no_context_takeover")
    if repeatsServerWindow {
      buffer.append("; server_max_window_bits=")
      buffer.append(decimal: serverWindowBits)
    }
  }
}

/// One `permessage-deflate` element of a list of extensions, as received.
struct DeflateParameters {
  var serverNoTakeover = false
  var clientNoTakeover = false
  var serverWindowBits: Int?
  var hasClientWindow = false

  /// Parses one element and stops before the next comma. Returns nil for other extensions, and if a parameter is
  /// unknown, repeated or invalid.
  init?(_ scanner: inout FieldScanner) {
    scanner.skipSpace()
    guard equalsIgnoringCase(scanner.token(), "permessage-deflate") else { return nil }
    while scanner.consume(UInt8(ascii: ";")) {
      let name = scanner.token()
      if scanner.consume(UInt8(ascii: "=")) {
        guard let value = scanner.tokenOrQuoted(), add(name, value) else { return nil }
      } else {
        guard add(name, nil) else { return nil }
      }
    }
    scanner.skipSpace()
    guard scanner.isAtEnd || scanner.isAtComma else { return nil }
  }

  private mutating func add(_ name: RawSpan, _ value: RawSpan?) -> Bool {
    if name.isEqual(to: "server_no_context_takeover") {
      guard value == nil, !serverNoTakeover else { return false }
      serverNoTakeover = true
    } else if name.isEqual(to: "client_no_context_takeover") {
      guard value == nil, !clientNoTakeover else { return false }
      clientNoTakeover = true
    } else if name.isEqual(to: "server_max_window_bits") {
      guard let value, let bits = DeflateParameters.windowBits(value), serverWindowBits == nil else { return false }
      serverWindowBits = bits
    } else if name.isEqual(to: "client_max_window_bits") {
      guard !hasClientWindow else { return false }
      if let value { guard DeflateParameters.windowBits(value) != nil else { return false } }
      hasClientWindow = true
    } else {
      return false
    }
    return true
  }

  /// Parses a window size: 8 to 15 in decimal, without a leading zero.
  private static func windowBits(_ value: RawSpan) -> Int? {
    if value.byteCount == 1, value.byte(at: 0) == UInt8(ascii: "8") || value.byte(at: 0) == UInt8(ascii: "9") {
      return Int(value.byte(at: 0)) - 48
    }
    guard value.byteCount == 2, value.byte(at: 0) == UInt8(ascii: "1") else { return nil }
    guard value.byte(at: 1) >= UInt8(ascii: "0"), value.byte(at: 1) <= UInt8(ascii: "5") else { return nil }
    return 10 + Int(value.byte(at: 1)) - 48
  }
}
