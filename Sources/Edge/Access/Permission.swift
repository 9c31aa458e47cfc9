public import Core
public import Security

/// One thing that a rule or a token allows.
public enum Permission: Hashable, Sendable {
  /// Add messages to all topics that the filter matches.
  case publish(FilterTemplate)
  /// Publish to them, and also close, lease and delete them.
  case manage(FilterTemplate)
  /// Subscribe to everything that the filter covers, and read its history, current values and presence.
  case subscribe(FilterTemplate)
  /// Enter the matching topics under any name, not only under that of the user.
  case enterAsAnyone(FilterTemplate)
  /// The user's messages on the matching topics are stamped with its name.
  case stamp(FilterTemplate)
  case privilege(Permissions.Privilege)
  /// How much a user may use, see `UserLimits`.
  case limit(UserLimit)
  /// How much all clients with the same value of a claim may use together, such as the users of a tenant.
  case sharedLimit(UserLimit, claim: String)

  /// Returns what creates the permission of this name from its filter, or nil if no such permission has a filter.
  static func withFilter(named name: String) -> ((FilterTemplate) -> Permission)? {
    switch name {
    case "publish": return Permission.publish
    case "manage": return Permission.manage
    case "subscribe": return Permission.subscribe
    case "enter-as-anyone": return Permission.enterAsAnyone
    case "stamp": return Permission.stamp
    default: return nil
    }
  }
}

extension Permission: CustomStringConvertible {
  public var description: String {
    switch self {
    case .publish(let filter): "publish \(filter)"
    case .manage(let filter): "manage \(filter)"
    case .subscribe(let filter): "subscribe \(filter)"
    case .enterAsAnyone(let filter): "enter-as-anyone \(filter)"
    case .stamp(let filter): "stamp \(filter)"
    case .privilege(let privilege): privilege.rawValue
    case .limit(let limit): limit.description
    case .sharedLimit(let limit, let claim): "\(limit) per \(claim)"
    }
  }
}

/// A filter that can contain variables, such as `devices/{user}/#`. Each stands for a property of the client.
public struct FilterTemplate: Hashable, Sendable, CustomStringConvertible {
  private enum Part: Hashable, Sendable {
    case text(String)
    case variable(String)
  }

  public let description: String
  private let parts: [Part]
  private var hasVariables: Bool { parts.contains { if case .variable = $0 { true } else { false } } }

  /// Parses a filter. A brace that is not closed is part of the text.
  public init(_ text: String) throws(TopicError) {
    description = text
    var parts: [Part] = []
    var rest = Array(text.utf8)[...]
    while let open = rest.firstIndex(of: UInt8(ascii: "{")), let close = rest[open...].firstIndex(of: UInt8(ascii: "}"))
    {
      if open > rest.startIndex { parts.append(.text(String(decoding: rest[..<open], as: UTF8.self))) }
      parts.append(.variable(String(decoding: rest[(open + 1)..<close], as: UTF8.self)))
      rest = rest[(close + 1)...]
    }
    if !rest.isEmpty { parts.append(.text(String(decoding: rest, as: UTF8.self))) }
    self.parts = parts
    // The values of variables are single words, so any word shows whether the filter is valid.
    _ = try Filter(parts.map { if case .text(let text) = $0 { text } else { "x" } }.joined())
  }

  /// Braces in the filter have no meaning.
  init(exactly filter: Filter) {
    description = filter.description
    parts = []
  }

  /// A filter that covers the filters of all clients.
  var widest: Filter? {
    let levels = description.split(separator: "/", omittingEmptySubsequences: false)
    return try? Filter(levels.map { hasVariables && $0.contains("{") ? "+" : $0 }.joined(separator: "/"))
  }

  /// Returns the filter for this client. Returns nil if the client lacks a property, or if its value could make the
  /// filter match more than the operator meant: a value is never more than a part of one level.
  func filter(for identity: Identity) -> String? {
    guard hasVariables else { return description }
    var text = ""
    for part in parts {
      switch part {
      case .text(let literal): text += literal
      case .variable(let name):
        guard let value = identity.value(of: name), FilterTemplate.isPlainWord(value) else { return nil }
        text += value
      }
    }
    return text
  }

  private static func isPlainWord(_ value: String) -> Bool {
    !value.isEmpty && value.utf8.first != UInt8(ascii: "$")
      && value.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f && !"/+#".utf8.contains($0) }
  }
}
