import OutgoingHTTP
import Configuration
import JSON

extension Arguments {
  /// Returns the values of these options as query parameters with the same names.
  func query(_ names: String...) -> QueryParameters { names.map { ($0, text($0)) } }
}

extension JSONBuilder {
  /// Adds a field for each of these options that the command line has, with the option's name.
  mutating func members(_ names: StaticString..., from arguments: Arguments) {
    for name in names { if let text = arguments.text("\(name)") { member(name, text) } }
  }
}
