public import Core
import JSON

extension ConfigurationFile {
  /// The maximum size of a configuration file, in bytes.
  public static let maximumBytes = 1 << 20

  /// Parses a JSON5 text. `name` is the name of the file in error messages.
  public init(reading text: Bytes, name: String) throws(UsageError) {
    guard text.count <= ConfigurationFile.maximumBytes else {
      throw UsageError(
        "\(name) is too large: \(text.count) bytes", hint: "the limit is \(ConfigurationFile.maximumBytes) bytes")
    }
    let value: JSONValue
    do throws(JSONError) {
      value = try JSONValue(parsing: text.bytes, as: .json5)
    } catch {
      throw UsageError("\(name), line \(error.line), column \(error.column): \(error.explanation)")
    }
    guard let object = value.object else {
      throw UsageError(
        "\(name), line \(value.line): expected an object, found \(value.kind)",
        hint: "a configuration file looks like { http: \"127.0.0.1:8080\" }")
    }
    self.init(
      name: name,
      settings: object.members.map { member in
        FileSetting(key: member.name, value: FileSetting.Value(member.value), line: member.nameLine)
      })
  }
}

extension FileSetting.Value {
  init(_ value: JSONValue) {
    switch value.content {
    case .boolean(let flag): self = .flag(flag)
    case .string(let string): self = .text(string)
    case .number(let number): self = .number(number.integer.map(String.init) ?? number.text)
    case .array(let elements):
      let texts = elements.compactMap(\.string)
      self = texts.count == elements.count ? .list(texts) : .other("a list with values other than strings")
    case .null, .object: self = .other("\(value.kind)")
    }
  }
}
