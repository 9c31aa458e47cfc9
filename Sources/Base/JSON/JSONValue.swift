/// A JSON value as a tree, for small texts such as requests and configuration files.
///
/// Every value stores its range and line in the text, for error messages.
public struct JSONValue: Sendable {
  public enum Content: Sendable {
    case null
    case boolean(Bool)
    case number(JSONNumber)
    case string(String)
    case array([JSONValue])
    case object(JSONObject)
  }

  public let content: Content
  /// The range of the value in the text, including quotes and brackets.
  public let range: Range<Int>
  /// The line on which the value begins, counted from 1.
  public let line: Int

  init(_ content: Content, range: Range<Int>, line: Int) {
    self.content = content
    self.range = range
    self.line = line
  }

  public var kind: JSONKind {
    switch content {
    case .null: .null
    case .boolean: .boolean
    case .number: .number
    case .string: .string
    case .array: .array
    case .object: .object
    }
  }

  public var isNull: Bool { kind == .null }

  public var boolean: Bool? {
    if case .boolean(let value) = content { value } else { nil }
  }

  public var string: String? {
    if case .string(let text) = content { text } else { nil }
  }

  public var number: JSONNumber? {
    if case .number(let number) = content { number } else { nil }
  }

  /// The number as an integer, or nil if this is not a number, has a fraction or does not fit.
  public var integer: Int? { number?.integer }

  /// The number as a double, or nil if this is not a number or is too large.
  public var double: Double? { number?.double }

  public var array: [JSONValue]? {
    if case .array(let elements) = content { elements } else { nil }
  }

  public var object: JSONObject? {
    if case .object(let object) = content { object } else { nil }
  }

  /// The member with this name, or nil if it does not exist or this is not an object.
  public subscript(name: String) -> JSONValue? { object?[name] }
}

/// An object. Members keep their order, and their names are unique.
public struct JSONObject: Sendable {
  public struct Member: Sendable {
    public let name: String
    /// The range of the name in the text, including quotes if there are any.
    public let nameRange: Range<Int>
    /// The line of the name, counted from 1.
    public let nameLine: Int
    public let value: JSONValue
  }

  public private(set) var members: [Member] = []
  private var index: [String: Int] = [:]

  /// Adds a member. Returns false if the object already has a member with this name.
  mutating func add(_ member: Member) -> Bool {
    guard index.updateValue(members.count, forKey: member.name) == nil else { return false }
    members.append(member)
    return true
  }

  public subscript(name: String) -> JSONValue? { index[name].map { members[$0].value } }
}

extension JSONKind: CustomStringConvertible {
  /// The kind with its article, for messages such as "expected a string, found an object".
  public var description: String {
    switch self {
    case .object: "an object"
    case .array: "an array"
    case .string: "a string"
    case .number: "a number"
    case .boolean: "true or false"
    case .null: "null"
    }
  }
}
