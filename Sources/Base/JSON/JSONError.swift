internal import Core

/// A syntax error in a JSON text, with its position.
public struct JSONError: Error, Hashable, Sendable, CustomStringConvertible {
  public let reason: Reason
  /// The offset of the invalid byte.
  public let offset: Int
  /// The line, counted from 1. Lines end with LF, CR or CR LF.
  public let line: Int
  /// The column, counted from 1 in Unicode scalars, as most editors count.
  public let column: Int

  public enum Reason: Hashable, Sendable {
    case empty
    case endInsideString
    case endInsideObject
    case endInsideArray
    case endInsideComment
    case expectedValue
    case expectedNameOrBrace
    case expectedName
    case nameNeedsQuotes
    case expectedColon
    case expectedCommaOrBrace
    case expectedCommaOrBracket
    case commaWithoutValue
    case expectedDigit
    case leadingZero
    case invalidEscape
    case invalidUnicodeEscape
    case loneSurrogate
    case controlCharacter
    case invalidUTF8
    case tooDeep
    case textAfterValue
    case duplicateName(String)
    case expectedObject
    case expectedArray
    case expectedString
  }

  /// Creates an error and finds its line and column. This scans the text up to `offset`, so use it only for real
  /// errors.
  @inline(never) init(_ reason: Reason, in bytes: RawSpan, at offset: Int) {
    var position = JSONTextPosition()
    position.advance(to: offset, in: bytes)
    self.reason = reason
    self.offset = offset
    line = position.line
    column = position.column
  }

  public var description: String { "line \(line), column \(column): \(explanation)" }

  /// The explanation without the position.
  public var explanation: String {
    switch reason {
    case .empty: "expected a value, but the text is empty"
    case .endInsideString: "the text ends inside a string"
    case .endInsideObject: "the text ends inside an object"
    case .endInsideArray: "the text ends inside an array"
    case .endInsideComment: "the text ends inside a comment"
    case .expectedValue: "expected a value: an object, an array, a string, a number, true, false or null"
    case .expectedNameOrBrace: "expected a member name in quotes or '}'"
    case .expectedName: "expected a member name in quotes after ','"
    case .nameNeedsQuotes: "a member name that contains this character must be in quotes"
    case .expectedColon: "expected ':' after a member name"
    case .expectedCommaOrBrace: "expected ',' or '}' after a value"
    case .expectedCommaOrBracket: "expected ',' or ']' after a value"
    case .commaWithoutValue: "expected a value after ','"
    case .expectedDigit: "expected a digit"
    case .leadingZero: "a number must not begin with 0 followed by another digit"
    case .invalidEscape: "a backslash in a string must be followed by one of \" \\ / b f n r t u"
    case .invalidUnicodeEscape: "\\u must be followed by four hexadecimal digits"
    case .loneSurrogate: "a \\u escape for a surrogate must be part of a pair"
    case .controlCharacter: "a control character in a string must be written as an escape"
    case .invalidUTF8: "the bytes are not valid UTF-8"
    case .tooDeep: "values are nested deeper than \(JSONLimits.maximumDepth) levels"
    case .textAfterValue: "unexpected text after the value"
    case .duplicateName(let name): "the member “\(name)” appears twice in one object"
    case .expectedObject: "expected an object"
    case .expectedArray: "expected an array"
    case .expectedString: "expected a string"
    }
  }
}

public enum JSONLimits {
  /// The maximum nesting depth of objects and arrays. It protects the stack from hostile texts.
  public static let maximumDepth = 128
}

/// A line and column that can only move forward in a text.
struct JSONTextPosition {
  private(set) var offset = 0
  private(set) var line = 1
  private(set) var column = 1

  mutating func advance(to target: Int, in bytes: RawSpan) {
    let end = min(target, bytes.byteCount)
    while offset < end {
      let byte = bytes.byte(at: offset)
      offset += 1
      if byte == 0x0A || (byte == 0x0D && !(offset < bytes.byteCount && bytes.byte(at: offset) == 0x0A)) {
        line += 1
        column = 1
      } else if byte & 0xC0 != 0x80 {
        column += 1
      }
    }
  }
}
