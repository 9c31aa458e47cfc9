internal import Core

/// Some messages have their number as a property. Each reader that can see properties must get it, whatever the
/// publisher's protocol.
struct PropertyCheck {
  static let name = "n"
  private var marked: Set<UInt32> = []

  /// Returns the value that the publisher must send with this message, or nil.
  mutating func value(for message: UInt32) -> String? {
    guard message % 3 == 0 else { return nil }
    marked.insert(message)
    return String(message)
  }

  func check(_ found: String?, of message: UInt32, by reader: String) throws(CheckError) {
    guard found != (marked.contains(message) ? String(message) : nil) else { return }
    throw CheckError("\(reader) received message \(message) with the property \(found ?? "missing")")
  }

  func check(event: [String: String], by reader: String) throws(CheckError) {
    let properties = try ReceivedJSON.members(of: Bytes(event["properties"] ?? "{}"))
    try check(properties[Self.name], of: SimulatedMessage.number(in: event["data"] ?? ""), by: reader)
  }
}
