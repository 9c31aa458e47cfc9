public import Core
public import JSON

/// Formats one API object for people: one field per line, with a readable label and a unit.
///
/// Labels and units are derived from the field names, so no list of fields is needed, and the fields of a newer node
/// are shown too.
public struct Details {
  /// Fields in seconds, besides those whose names end in `Seconds`.
  private static let durations: Set<String> = ["seconds", "keepAlive", "expiry", "delay"]
  private static let labels = ["seconds": "oldest", "bytes": "size", "keepAlive": "keep-alive"]

  private let now: WallTime
  private var rows: [(label: TerminalText, value: String)] = []

  public init(of object: JSONValue, at now: WallTime) {
    self.now = now
    add(fieldsOf: object, indent: "")
  }

  public var text: TerminalText {
    let width = (rows.filter { !$0.value.isEmpty }.map(\.label.width).max() ?? 0) + 2
    var text = TerminalText()
    for (label, value) in rows {
      text += label + TerminalText(spaces: value.isEmpty ? 0 : width - label.width) + TerminalText(value) + .lineBreak
    }
    return text
  }

  private mutating func add(fieldsOf object: JSONValue, indent: String) {
    for field in object.object?.members ?? [] {
      let label = indent + Self.label(of: field.name)
      let parts = field.value.array ?? [field.value]
      guard parts.first?.object?.members.isEmpty == false else {
        let value = text(of: field.value, named: field.name)
        rows.append((TerminalText(label, .bold), value.isEmpty ? "none" : value))
        continue
      }
      for (index, part) in parts.enumerated() {
        let heading = parts.count > 1 ? "\(label) (\(index + 1) of \(parts.count))" : label
        rows.append((TerminalText(heading, .bold), ""))
        add(fieldsOf: part, indent: indent + "  ")
      }
    }
  }

  private func text(of value: JSONValue, named name: String) -> String {
    if let number = value.integer {
      if Self.durations.contains(name) || name.hasSuffix("Seconds") { return ValueText.duration(number) }
      if name == "bytes" || name.hasSuffix("Bytes") { return ValueText.size(value) }
    }
    let distance = ValueText.relativeTime(value, at: now)
    return distance.isEmpty ? ValueText.plain(value) : "\(distance) (\(ValueText.plain(value)))"
  }

  /// Turns `lastSeen` into `last seen`, and `lagSeconds` into `lag`. Other names, such as those of headers, stay.
  private static func label(of name: String) -> String {
    if let label = labels[name] { return label }
    guard name.first?.isLowercase == true, name.allSatisfy(\.isLetter) else { return name }
    let unit = ["Seconds", "Bytes"].first { name.hasSuffix($0) } ?? ""
    return name.dropLast(unit.count).map { $0.isUppercase ? " " + $0.lowercased() : String($0) }.joined()
  }
}
