internal import Core

/// The rules for event types, in all protocols.
enum EventType {
  /// The prefix of the event types that Tidings uses itself, for example in server-sent events.
  static let reserved: StaticString = "tidings."
  static let cleared: StaticString = "tidings.cleared"
  static let closed: StaticString = "tidings.closed"
  static let interrupted: StaticString = "tidings.interrupted"

  /// Returns what is wrong with an event type, or nil. It must be a single line, because server-sent events send it as
  /// one.
  static func problem(_ type: UnsafeRawBufferPointer) -> String? {
    guard type.count <= RequestLimits.typeLength, isOneLine(type) else {
      return "An event type must be a single line of at most \(RequestLimits.typeLength) bytes."
    }
    let isReserved = reserved.withUTF8Buffer { type.starts(with: $0) }
    return isReserved ? "Event types that begin with 'tidings.' are reserved." : nil
  }

  static func isOneLine(_ text: UnsafeRawBufferPointer) -> Bool { text.allSatisfy { $0 >= 0x20 && $0 != 0x7f } }
}
