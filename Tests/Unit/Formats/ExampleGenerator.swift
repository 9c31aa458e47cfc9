import Core

/// Builds encoded values of any `Coded` type. It asks the decoder what comes next and invents that, and begins again if
/// the decoder refuses the result.
final class ExampleGenerator {
  struct NoExampleError: Error, CustomStringConvertible {
    let description: String
  }

  /// Each tries another case of a `Coder.choice`.
  private static let examplesPerKind = 40
  private static let attempts = 2000

  private var known: [ObjectIdentifier: [Bytes]] = [:]

  /// For a type with rules that random fields do not meet.
  func provide<T: Coded>(_ values: [T]) throws { known[ObjectIdentifier(T.self)] = try values.map { try $0.encoded() } }

  func examples<T: Coded>(of type: T.Type) throws -> [Bytes] {
    if let found = known[ObjectIdentifier(type)] { return found }
    var random = SeededGenerator(seed: 1)
    var found: [Bytes] = []
    for kind in T.blanks.indices {
      for number in 0..<Self.examplesPerKind {
        // Encoding sorts sets and dictionaries.
        let bytes = try example(of: type, kind: kind, number: number, &random).encoded()
        if !found.contains(bytes) { found.append(bytes) }
      }
    }
    known[ObjectIdentifier(type)] = found
    return found
  }

  private func example<T: Coded>(of type: T.Type, kind: Int, number: Int, _ random: inout SeededGenerator) throws -> T {
    for attempt in 0..<Self.attempts {
      let choices = attempt < 3 ? number...number : 0...7
      var bytes: [UInt8] = T.blanks.count > 1 ? [UInt8(kind)] : []
      var addition: Int?
      building: while true {
        switch Result(catching: { try bytes.withUnsafeBytes { try Coder.nextField(of: type, after: $0.bytes) } }) {
        case .success(nil): return try T(decoding: Bytes(bytes))
        case .success(let field?):
          bytes += try invent(field, choices: choices, &random)
          if case .addition = field { addition = bytes.count }
        case .failure:
          // The length of an addition is known only at its end, where the decoder finds it wrong.
          guard let start = addition.take() else { break building }
          bytes.replaceSubrange(start - 4..<start, with: encoded(bytes.count - start))
        }
      }
    }
    throw NoExampleError(
      description: "Random fields give no valid \(type) of kind \(kind). Pass examples to 'provide'.")
  }

  private func invent(_ field: Coder.Field, choices: ClosedRange<Int>, _ random: inout SeededGenerator) throws
    -> [UInt8]
  {
    let number = 1 + random.below([3, 200, 20_000][random.below(3)])
    switch field {
    case .number(let bytes): return encoded(number, bytes: bytes)
    case .bounded(let limit): return encoded(number <= limit ? number : random.below(limit + 1))
    case .flag: return [random.below(4) == 0 ? 0 : 1]
    case .choice: return [UInt8(choices.lowerBound + random.below(choices.count))]
    case .constant(let byte): return [byte]
    case .count(let limit): return encoded(min(limit, 1 + random.below(2)))
    case .addition(let tag): return [tag] + encoded(0)
    case .bytes(let limit):
      // This is also a valid topic, filter, owner and revocation.
      let text = Array("user:\(random.below(1000))".utf8.suffix(limit))
      return encoded(text.count) + text
    case .value(let type):
      let all = try examples(of: type)
      return all[random.below(all.count)].array
    }
  }

  private func encoded(_ number: Int, bytes: Int = 4) -> [UInt8] {
    (0..<bytes).map { UInt8(truncatingIfNeeded: number >> (8 * $0)) }
  }
}
