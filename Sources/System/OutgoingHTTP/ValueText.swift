public import Core
public import JSON

/// Formats the values of a node's responses for people.
public enum ValueText {
  /// Formats any value: strings without quotes, arrays with commas, null as empty text.
  public static func plain(_ value: JSONValue?) -> String {
    guard let value else { return "" }
    switch value.content {
    case .null: return ""
    case .boolean(let truth): return truth ? "yes" : "no"
    case .number(let number): return number.text
    case .string(let text): return text
    case .array(let elements): return elements.map { plain($0) }.joined(separator: ", ")
    case .object(let object): return object.members.map { "\($0.name)=\(plain($0.value))" }.joined(separator: " ")
    }
  }

  /// Returns a number with its noun: `16 shards`, `1 replica`.
  public static func counted(_ number: Int, _ noun: String) -> String { "\(number) \(noun)\(number == 1 ? "" : "s")" }

  public static func size(_ value: JSONValue?) -> String { value?.integer.map { ByteSize.rounded($0) } ?? "" }

  public static func rate(_ value: JSONValue?) -> String {
    guard let rate = value?.double, rate.isFinite, rate.magnitude < 1e15 else { return "" }
    // From 10, the rate has no decimal places, and below 10 it has one.
    if rate >= 10 || rate == 0 { return "\(Int(rate + 0.5))/s" }
    let tenths = Int(rate * 10 + 0.5)
    return "\(tenths / 10).\(tenths % 10)/s"
  }

  /// Formats a time as its distance from `now`: `5m 3s ago`, `in 2h`. It is empty if the value is no time.
  public static func relativeTime(_ value: JSONValue?, at now: WallTime) -> String {
    guard let time = value?.string.flatMap({ WallTime(timestamp: $0) }) else { return "" }
    let seconds = Int((time.milliseconds - now.milliseconds) / 1000)
    return seconds > 0 ? "in \(duration(seconds))" : "\(duration(-seconds)) ago"
  }

  /// Formats seconds with their two largest units: `3d 4h`, `12m 5s`.
  public static func duration(_ seconds: Int?) -> String {
    guard let seconds, seconds >= 0 else { return "" }
    let parts = [(seconds / 86_400, "d"), (seconds / 3600 % 24, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")]
    let shown = parts.drop { $0.0 == 0 }.prefix(2).filter { $0.0 > 0 }
    return shown.isEmpty ? "0s" : shown.map { "\($0.0)\($0.1)" }.joined(separator: " ")
  }
}
