internal import Core

/// Matches patterns in which a variable's end is ambiguous, as in `{a}-{b}`, where `a` can contain dashes too.
///
/// Backtracking would take exponential time, so this tracks all possibilities at once with the shift-and algorithm.
/// Each variable and each literal byte has a bit, which is set while the input so far matches the pattern up to there.
/// Each input byte costs the same few operations, whatever the pattern.
struct PatternAutomaton {
  private typealias States = UInt128

  /// The variables and bytes of a pattern. The lowest bit is the state before them.
  static let maximumLength = States.bitWidth - 1
  /// About the memory of the tables.
  static let weight = 768

  /// The states that match a literal byte are those in the entries for both of its 4-bit halves. One table for whole
  /// bytes would take 4 KiB.
  private var byLowHalf = [States](repeating: 0, count: 16)
  private var byHighHalf = [States](repeating: 0, count: 16)
  /// The variables, by the bits of their alphabets.
  private var byKind = [States](repeating: 0, count: UInt8.bitWidth)
  private var mayBeEmpty: States = 0
  /// The states that cannot be entered in the middle of an escape such as `%2F`.
  private var textStarts: States = 0
  private var last: States = 1

  init(_ steps: [TopicPattern.Step], keepsEscapes: Bool) throws(TopicError) {
    guard steps.reduce(0, { $0 + 1 + $1.textAfter.count }) <= Self.maximumLength else {
      throw TopicError(
        "it is not clear where a variable ends, so it can have only \(Self.maximumLength) bytes from its first variable to its last one; put a '/' after each variable, or shorten it"
      )
    }
    for step in steps {
      last <<= 1
      for kind in byKind.indices where (step.alphabet.rawValue >> kind) & 1 == 1 { byKind[kind] |= last }
      if step.mayBeEmpty { mayBeEmpty |= last }
      if keepsEscapes { textStarts |= last << 1 }
      for byte in step.textAfter {
        last <<= 1
        byLowHalf[Int(byte & 15)] |= last
        byHighHalf[Int(byte >> 4)] |= last
      }
    }
  }

  func matches(_ input: RawSpan) -> Bool {
    var states = skippingEmptyVariables(1)
    var endOfEscape = 0
    for at in 0..<input.byteCount {
      let byte = input.byte(at: at)
      var texts = byLowHalf[Int(byte & 15)] & byHighHalf[Int(byte >> 4)]
      if at < endOfEscape { texts &= ~textStarts }
      if byte == .percent { endOfEscape = at + 3 }
      let variables = byKind[Alphabet(kindOf: byte).rawValue.trailingZeroBitCount]
      let entered: States = (states << 1) & (texts | variables)
      states = skippingEmptyVariables(entered | (states & variables))
      if states == 0 { return false }
    }
    return states & last != 0
  }

  /// Adds the states that are reached by matching variables as empty. The addition's carry skips several in a row.
  private func skippingEmptyVariables(_ states: States) -> States {
    let first: States = (states << 1) & mayBeEmpty
    let following: States = ((first &+ mayBeEmpty) ^ mayBeEmpty) & mayBeEmpty
    return states | first | following
  }
}
