internal import Core

/// Compiles a URI template (RFC 6570), which matches all that it can expand to.
enum URITemplate {
  private struct Variable {
    let name: [UInt8]
    let isExploded: Bool

    init(_ text: ArraySlice<UInt8>) throws(TopicError) {
      isExploded = text.last == UInt8(ascii: "*")
      name = Array(text.dropLast(isExploded ? 1 : 0))
      guard !name.contains(UInt8(ascii: ":")) else { throw TopicError("a length, as in {name:3}, is not supported") }
      guard !name.isEmpty, name.allSatisfy({ $0.isLetterOrDigit || $0.isOne(of: "_.%") }) else {
        throw TopicError("the name of a variable must consist of letters, digits and '_'")
      }
    }
  }

  static func patterns(of text: Bytes) throws(TopicError) -> [TopicPattern] {
    var spellings = Spellings()
    var rest = text.array[...]
    while let open = rest.firstIndex(of: UInt8(ascii: "{")) {
      guard let close = rest[open...].firstIndex(of: UInt8(ascii: "}")) else { throw TopicError("a '{' is not closed") }
      spellings.append([.text(Array(rest[..<open]))])
      try spellings.append(oneOf: expansions(of: rest[open + 1..<close]))
      rest = rest[(close + 1)...]
    }
    spellings.append([.text(Array(rest))])
    return try spellings.all.map { parts throws(TopicError) in try TopicPattern(parts) }
  }

  private static func expansions(of expression: ArraySlice<UInt8>) throws(TopicError) -> [Spellings.Spelling] {
    var list = expression
    let sign = list.first?.isOne(of: "+#./;?&") == true ? list.popFirst() : nil
    let variables = try list.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false).map(Variable.init)
    guard let sign else { return [[.variable(.value)]] }
    switch Unicode.Scalar(sign) {
    case "+": return [[.variable(.anything)]]
    case "#": return [[], [.text([sign]), .variable(.anything)]]
    case ".": return [[], [.text([sign]), .variable(.value)]]
    default: break
    }
    // A variable that is not defined disappears with its separator.
    let separator = sign == UInt8(ascii: "?") ? UInt8(ascii: "&") : sign
    var spellings = Spellings()
    for variable in variables {
      try spellings.append(oneOf: [[], [.text([separator])] + parts(of: variable, isNamed: sign != .slash)])
    }
    return spellings.all.map { $0.isEmpty ? $0 : [.text([sign])] + $0.dropFirst() }
  }

  private static func parts(of variable: Variable, isNamed: Bool) -> Spellings.Spelling {
    if variable.isExploded { return [.variable(isNamed ? .query : .path)] }
    return isNamed ? [.text(variable.name + "=".utf8), .variable(.value)] : [.variable(.value)]
  }
}
