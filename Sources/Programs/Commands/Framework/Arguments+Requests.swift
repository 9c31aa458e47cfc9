import Client
import Configuration
import JSON

extension Arguments {
  /// These options as parameters with the same names.
  func query(_ names: String...) -> QueryParameters { names.map { ($0, text($0)) } }
}

extension JSONBuilder {
  /// Adds those of these options that were given, as fields with the same names.
  mutating func members(_ names: StaticString..., from arguments: Arguments) {
    for name in names { if let text = arguments.text("\(name)") { member(name, text) } }
  }
}
