import Core

/// Parses quality values (`q=`), in thousandths.
enum QualityValue {
  static let full = 1000

  /// Returns the quality among the parameters after `start`. Returns 1000 if there is none, and nil if it is malformed.
  static func read(_ element: Range<Int>, from start: Int, in input: RawSpan) -> Int? {
    var at = start
    while at < element.upperBound {
      let stop = HTTPList.separator(UInt8(ascii: ";"), in: input, from: at + 1, to: element.upperBound)
      let parameter = input.trimmed(at + 1..<stop)
      at = stop
      if parameter.count >= 2, input.byte(at: parameter.lowerBound).lowercased == UInt8(ascii: "q"),
        input.byte(at: parameter.lowerBound + 1) == UInt8(ascii: "=")
      {
        return thousandths(parameter.lowerBound + 2..<parameter.upperBound, in: input)
      }
    }
    return full
  }

  /// Parses a number from 0 to 1 with at most three decimals.
  private static func thousandths(_ range: Range<Int>, in input: RawSpan) -> Int? {
    guard (1...5).contains(range.count), input.byte(at: range.lowerBound) <= UInt8(ascii: "1"),
      input.byte(at: range.lowerBound).isDigit
    else { return nil }
    var value = Int(input.byte(at: range.lowerBound) - UInt8(ascii: "0")) * full
    guard range.count > 1 else { return value }
    guard input.byte(at: range.lowerBound + 1) == UInt8(ascii: ".") else { return nil }
    var unit = 100
    for at in range.lowerBound + 2..<range.upperBound {
      guard input.byte(at: at).isDigit else { return nil }
      value += Int(input.byte(at: at) - UInt8(ascii: "0")) * unit
      unit /= 10
    }
    return value <= full ? value : nil
  }
}
