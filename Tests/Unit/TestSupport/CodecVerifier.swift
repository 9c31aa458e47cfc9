/// Checks that a decoder's result does not depend on how its input is split. This holds for every codec of the project.
///
/// A test passes an input, and a closure that decodes a list of pieces with a **new** decoder. The closure returns all
/// outcomes, with a failure as the last one. If the decoder returns data in pieces, such as a body or payload, the size
/// of the pieces depends on the input's pieces. The closure should then return one outcome per byte, or join the pieces
/// and compare them with `isPart`.
public enum CodecVerifier {
  /// Decodes `input` as a whole, byte by byte, split in two at every position, truncated at every position, and with
  /// every bit flipped.
  ///
  /// - `isPart` returns whether the last outcome of a truncated input is a valid beginning of the complete one.
  /// - Returns the outcomes of the complete input, so that the test can check them.
  @discardableResult
  public static func verify<Outcome: Equatable>(
    _ input: [UInt8],
    isPart: (_ partial: Outcome, _ whole: Outcome) -> Bool = { $0 == $1 },
    decode: (_ pieces: [[UInt8]]) -> [Outcome]
  ) throws(CodecVerificationError) -> [Outcome] {
    let whole = decode([input])
    try expect(decode(input.map { [$0] }), equals: whole, "byte by byte")
    try expect(decode([[]] + input.flatMap { [[$0], []] }), equals: whole, "byte by byte, with empty reads in between")
    for cut in 0...input.count {
      let head = Array(input[..<cut])
      try expect(decode([head, Array(input[cut...])]), equals: whole, "split at \(cut)")
      try expect(decode([head]), isPrefixOf: whole, isPart, "truncated to \(cut)")
    }
    try verifyFlippedBits(input, decode: decode)
    return whole
  }

  /// Checks that two consecutive inputs have the same outcomes as each of them alone.
  public static func verify<Outcome: Equatable>(
    _ first: [UInt8], followedBy second: [UInt8], decode: (_ pieces: [[UInt8]]) -> [Outcome]
  ) throws(CodecVerificationError) {
    let both = decode([first]) + decode([second])
    try expect(decode([first + second]), equals: both, "joined")
    try expect(decode([first, second]), equals: both, "one after the other")
    try expect(decode((first + second).map { [$0] }), equals: both, "joined, byte by byte")
  }

  /// Checks that a damaged input does not crash the decoder, and that its outcomes do not depend on how it is split.
  public static func verifyFlippedBits<Outcome: Equatable>(
    _ input: [UInt8], decode: (_ pieces: [[UInt8]]) -> [Outcome]
  ) throws(CodecVerificationError) {
    var damaged = input
    for position in input.indices {
      for bit in 0..<8 {
        damaged[position] ^= 1 << UInt8(bit)
        try expect(decode(damaged.map { [$0] }), equals: decode([damaged]), "bit \(bit) of byte \(position) flipped")
        damaged[position] = input[position]
      }
    }
  }

  /// The result of one step of a decoder.
  public enum Step: Sendable {
    /// The decoder consumed this many bytes, possibly none. Call it again.
    case consumed(Int)
    /// The decoder needs more bytes.
    case needMore
    /// The decoder has finished.
    case stop
  }

  /// Passes `pieces` to a decoder as a connection does: unconsumed bytes are passed again, together with the next
  /// piece.
  public static func feed(_ pieces: [[UInt8]], step: (RawSpan) -> Step) {
    var pending: [UInt8] = []
    for piece in pieces {
      pending += piece
      var start = 0
      decoding: while true {
        // A copy of exactly these bytes, so that a sanitizer detects reads past their end.
        let shown = Array(pending[start...])
        switch step(shown.span.bytes) {
        case .consumed(let count):
          precondition(count >= 0 && count <= shown.count, "the decoder consumed more bytes than it was given")
          start += count
        case .needMore: break decoding
        case .stop: return
        }
      }
      pending.removeFirst(start)
    }
  }

  static func expect<Outcome: Equatable>(
    _ outcomes: [Outcome], equals whole: [Outcome], _ variation: String
  ) throws(CodecVerificationError) {
    guard outcomes != whole else { return }
    throw CodecVerificationError(variation: variation, expected: "\(whole)", actual: "\(outcomes)")
  }

  static func expect<Outcome: Equatable>(
    _ outcomes: [Outcome], isPrefixOf whole: [Outcome], _ isPart: (Outcome, Outcome) -> Bool, _ variation: String
  ) throws(CodecVerificationError) {
    let fits =
      outcomes.count <= whole.count
      && zip(outcomes, whole).enumerated().allSatisfy { index, pair in
        pair.0 == pair.1 || (index == outcomes.count - 1 && isPart(pair.0, pair.1))
      }
    guard !fits else { return }
    throw CodecVerificationError(variation: variation, expected: "a beginning of \(whole)", actual: "\(outcomes)")
  }
}

/// A way of splitting or damaging an input that changed the decoder's result.
public struct CodecVerificationError: Error, Equatable, CustomStringConvertible {
  public let variation: String
  public let expected: String
  public let actual: String

  public var description: String { "\(variation): expected \(expected), got \(actual)" }
}
