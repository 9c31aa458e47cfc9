import Core

/// Parses the values of options. `name` is the option as the user wrote it, for error messages.
enum OptionValue {
  static func number(_ text: String, in range: ClosedRange<Int>, of name: String) throws(UsageError) -> Int {
    guard let value = Int(text), range.contains(value) else {
      throw UsageError(
        "\(name) cannot be '\(text)'", hint: "it must be a whole number from \(range.lowerBound) to \(range.upperBound)"
      )
    }
    return value
  }

  static func duration(_ text: String, in range: ClosedRange<TimeSpan>, of name: String) throws(UsageError) -> TimeSpan
  {
    let value: TimeSpan
    do throws(TextParseError) {
      value = try TimeSpan(reading: text)
    } catch {
      throw UsageError("\(name): \(error)")
    }
    guard range.contains(value) else {
      let isBounded = range.upperBound.nanoseconds < Int64.max
      let bounds =
        isBounded ? "from \(range.lowerBound.text) to \(range.upperBound.text)" : "of at least \(range.lowerBound.text)"
      throw UsageError("\(name) cannot be '\(text)'", hint: "it must be a time \(bounds)")
    }
    return value
  }

  static func size(_ text: String, in range: ClosedRange<Int>, of name: String) throws(UsageError) -> Int {
    let value: Int
    do throws(TextParseError) {
      value = try ByteSize.parse(text)
    } catch {
      throw UsageError("\(name): \(error)")
    }
    guard range.contains(value) else {
      let isBounded = range.upperBound < Int.max
      let least = ByteSize.text(range.lowerBound)
      let bounds = isBounded ? "from \(least) to \(ByteSize.text(range.upperBound))" : "of at least \(least)"
      throw UsageError("\(name) cannot be '\(text)'", hint: "it must be a size \(bounds)")
    }
    return value
  }

  static func choice(_ text: String, of words: [String], for name: String) throws(UsageError) -> String {
    if words.contains(text) { return text }
    let all = words.map { "'\($0)'" }.joined(separator: ", ")
    let near = NearestName.of(text, among: words).map { "did you mean '\($0)'? " } ?? ""
    throw UsageError("\(name) cannot be '\(text)'", hint: "\(near)it must be one of \(all)")
  }

  static func flag(_ text: String, of name: String) throws(UsageError) -> Bool {
    guard let state = SwitchValue.parse(text) else {
      throw UsageError("\(name) cannot be '\(text)'", hint: "it must be 'on' or 'off'")
    }
    return state
  }

  static func endpoint(_ text: String, of name: String) throws(UsageError) -> Endpoint {
    do throws(TextParseError) {
      return try Endpoint(reading: text)
    } catch {
      throw UsageError("\(name): \(error)")
    }
  }

  static func filter(_ text: String, of name: String, hint: String) throws(UsageError) -> Filter {
    do throws(TopicError) {
      return try Filter(text)
    } catch {
      throw UsageError("\(name): '\(text)' is not a topic filter: \(error)", hint: hint)
    }
  }

  /// Parses `FILTER=VALUE`.
  static func rule(_ text: String, of name: String, hint: String) throws(UsageError) -> (filter: Filter, value: String)
  {
    guard let equals = text.lastIndex(of: "="), text.last != "=" else {
      throw UsageError("\(name): '\(text)' must have the form FILTER=VALUE", hint: hint)
    }
    return (try filter(String(text[..<equals]), of: name, hint: hint), String(text[text.index(after: equals)...]))
  }
}
