internal import Core

/// Compiles a URL pattern (WHATWG) that has no regular expression, query or fragment. Nothing is normalised.
struct URLPattern {
  private var rest: ArraySlice<UInt8>
  /// Before this index, `*` is a part of the scheme or the host, and must not reach into the path.
  private let pathStart: Int

  static func patterns(of text: Bytes) throws(TopicError) -> [TopicPattern] {
    var parser = URLPattern(text.array)
    var spellings = Spellings()
    while !parser.rest.isEmpty { try spellings.append(oneOf: parser.choices()) }
    // A pattern without a path matches all paths of its host.
    if parser.pathStart == text.count { try spellings.append(oneOf: [[], [.text([.slash]), .variable(.anything)]]) }
    return try spellings.all.map { parts throws(TopicError) in try TopicPattern(parts, syntax: .urlPattern) }
  }

  private init(_ text: [UInt8]) {
    rest = text[...]
    let slash = text.firstIndex(of: .slash) ?? 0
    let hasHost = slash > 0 && text[(slash - 1)...].starts(with: "://".utf8)
    pathStart = hasHost ? text[(slash + 2)...].firstIndex(of: .slash) ?? text.count : 0
  }

  /// Reads one character, variable or group, with its modifier.
  private mutating func choices() throws(TopicError) -> [Spellings.Spelling] {
    if skip("{") { return try group() }
    let isInPath = rest.startIndex >= pathStart
    // The slash before an optional variable is optional too.
    let prefix: Spellings.Spelling = isInPath && skip("/") ? [.text([.slash])] : []
    guard let variable = variable() else { return [prefix.isEmpty ? [try character()] : prefix] }
    let repeated = prefix + [prefix.isEmpty ? variable : .variable(.anything, mayBeEmpty: false)]
    if skip("?") { return [[], prefix + [variable]] }
    if skip("*") { return [[], repeated] }
    return [skip("+") ? repeated : prefix + [variable]]
  }

  private mutating func group() throws(TopicError) -> [Spellings.Spelling] {
    var parts: Spellings.Spelling = []
    while !skip("}") {
      if let variable = variable() { parts.append(variable) } else { parts.append(try character()) }
    }
    guard !skip("*+") else { throw TopicError("a group cannot be repeated; use '*' instead") }
    return skip("?") ? [[], parts] : [parts]
  }

  private mutating func variable() -> TopicPattern.Part? {
    if skip("*") { return .variable(rest.startIndex > pathStart ? .anything : .segment) }
    guard rest.first == UInt8(ascii: ":") else { return nil }
    let name = rest.dropFirst().prefix { $0.isLetterOrDigit || $0.isOne(of: "_$") }
    guard name.first?.isDecimalDigit == false else { return nil }
    rest = rest[name.endIndex...]
    // In a host, a name stands for one label.
    return .variable(rest.startIndex > pathStart ? .segment : Alphabet.segment.subtracting(.dot), mayBeEmpty: false)
  }

  private mutating func character() throws(TopicError) -> TopicPattern.Part {
    let isEscaped = skip("\\")
    guard let byte = rest.popFirst() else { throw TopicError("it ends within a group or after a backslash") }
    guard !byte.endsPath else { throw TopicError("a query or a fragment is not supported; leave it out") }
    guard isEscaped || !byte.isOne(of: "()") else {
      throw TopicError("regular expressions are not supported, because they can be slow; use ':name' or '*'")
    }
    guard isEscaped || !byte.isOne(of: "{}+") else { throw TopicError("'\(Unicode.Scalar(byte))' is out of place") }
    return .text([byte])
  }

  private mutating func skip(_ characters: StaticString) -> Bool {
    guard rest.first?.isOne(of: characters) == true else { return false }
    rest.removeFirst()
    return true
  }
}
