/// Checks whether bytes are exactly one JSON value as defined in RFC 8259.
public enum JSONValidator {
  /// Returns the first error, or nil if the bytes are a valid value. Whitespace around the value is allowed. The check
  /// includes UTF-8 and allocates nothing.
  public static func validate(_ bytes: RawSpan) -> JSONError? {
    do throws(JSONError) {
      _ = try rangeOfValue(in: bytes)
      return nil
    } catch {
      return error
    }
  }

  /// Makes the same check. If the value is an object, `visit` gets its members.
  public static func isValid(_ bytes: RawSpan, visit: JSONMember.Visitor) -> Bool {
    let start = JSONScanner.skipSpace(bytes, from: 0)
    guard let end = try? JSONScanner.skipValue(bytes, from: start, depth: 0, visit: visit) else { return false }
    return JSONScanner.skipSpace(bytes, from: end) == bytes.byteCount
  }

  /// Makes the same check, and returns where the value is, without the whitespace around it.
  public static func rangeOfValue(in bytes: RawSpan) throws(JSONError) -> Range<Int> {
    let start = JSONScanner.skipSpace(bytes, from: 0)
    let end = try JSONScanner.skipValue(bytes, from: start)
    let rest = JSONScanner.skipSpace(bytes, from: end)
    guard rest == bytes.byteCount else { throw JSONError(.textAfterValue, in: bytes, at: rest) }
    return start..<end
  }
}
