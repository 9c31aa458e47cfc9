internal import Core

/// Compiles a URI template (RFC 6570), which matches all that it can expand to.
///
/// Tokens were written for Mercure's own hub, so a template must not match a topic that it does not match there.
enum URITemplate {
  private struct Variable {
    private static let lengthDigits = 1...4

    let name: [UInt8]
    let isExploded: Bool

    /// Like Mercure's hub, it accepts a length, as in `{name:3}`, and ignores it.
    init?(_ text: ArraySlice<UInt8>) {
      name = Array(text.prefix { $0.isLetterOrDigit || $0.isOne(of: "_.%") })
      let modifier = text.dropFirst(name.count)
      isExploded = modifier.elementsEqual("*".utf8)
      let digits = modifier.dropFirst()
      let isLength =
        modifier.first == UInt8(ascii: ":") && Self.lengthDigits.contains(digits.count)
        && digits.allSatisfy(\.isDecimalDigit) && digits.first != UInt8(ascii: "0")
      let words = name.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
      guard modifier.isEmpty || isExploded || isLength, !words.contains(where: \.isEmpty) else { return nil }
    }
  }

  private enum Piece {
    case text([UInt8])
    case expression(sign: UInt8?, [Variable])
  }

  /// There are none if the text is no template, such as `/books/{book-id}`. Mercure takes that for a plain topic.
  static func patterns(of text: Bytes) throws(TopicError) -> [TopicPattern] {
    guard let pieces = parse(text) else { return [] }
    var spellings = Spellings()
    for piece in pieces {
      switch piece {
      case .text(let text): spellings.append([.text(text)])
      case .expression(let sign, let variables): try spellings.append(oneOf: expansions(of: variables, after: sign))
      }
    }
    return try spellings.all.map { parts throws(TopicError) in try TopicPattern(parts, syntax: .template) }
  }

  private static func parse(_ text: Bytes) -> [Piece]? {
    guard text.bytes.hasOnlyWholeEscapes else { return nil }
    var pieces: [Piece] = []
    var rest = text.array[...]
    while true {
      let literal = rest.prefix { $0 != UInt8(ascii: "{") }
      guard String(decoding: literal, as: UTF8.self).unicodeScalars.allSatisfy(isLiteral) else { return nil }
      pieces.append(.text(Array(literal)))
      if literal.endIndex == rest.endIndex { return pieces }
      guard let close = rest.firstIndex(of: UInt8(ascii: "}")) else { return nil }
      var list = rest[literal.endIndex + 1..<close]
      let sign = list.first?.isOne(of: "+#./;?&") == true ? list.popFirst() : nil
      let names = list.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false)
      let variables = names.compactMap { Variable($0) }
      guard variables.count == names.count else { return nil }
      pieces.append(.expression(sign: sign, variables))
      rest = rest[(close + 1)...]
    }
  }

  /// The characters of an IRI (RFC 3987).
  private static func isLiteral(_ character: Unicode.Scalar) -> Bool {
    switch character.value {
    case 0..<0x80: Alphabet.uri.has(UInt8(character.value))
    case 0x80..<0xA0, 0xFFF0...0xFFFF, 0xE0000...0xE0FFF: false
    default: !character.properties.isNoncharacterCodePoint
    }
  }

  private static func expansions(of variables: [Variable], after sign: UInt8?) throws(TopicError)
    -> [Spellings.Spelling]
  {
    // An exploded map is written as `key=value`. Mercure's hub allows that at the start only for the first variable.
    let value: Alphabet = variables[0].isExploded ? Alphabet.value.union(.equals) : .value
    guard let sign else { return [[.variable(value)]] }
    switch Unicode.Scalar(sign) {
    case "+": return [[.variable(.uri)]]
    case "#": return [[], [.text([sign]), .variable(.uri)]]
    case ".": return [[], [.text([sign]), .variable(value)]]
    default: break
    }
    // A variable that is not defined disappears with its separator.
    let separator = sign == UInt8(ascii: "?") ? UInt8(ascii: "&") : sign
    let isNamed = sign != .slash
    let exploded = (isNamed ? value.union(.equals) : value).union(Alphabet(kindOf: separator))
    var spellings = Spellings()
    for variable in variables {
      var parts: Spellings.Spelling = [.text([separator])]
      if isNamed, !variable.isExploded { parts.append(.text(variable.name + "=".utf8)) }
      parts.append(.variable(variable.isExploded ? exploded : .value))
      try spellings.append(oneOf: [[], parts])
    }
    return spellings.all.map { $0.isEmpty ? $0 : [.text([sign])] + $0.dropFirst() }
  }
}
