/// Checks whether bytes are exactly one JSON value as defined in RFC 8259.
public enum JSONValidator {
  /// Returns the first error, or nil if the bytes are a valid value. Whitespace around the value is allowed. The check
  /// includes UTF-8 and allocates nothing.
  public static func validate(_ bytes: RawSpan) -> JSONError? {
    do throws(JSONError) {
      let end = try JSONScanner.skipValue(bytes, from: JSONScanner.skipSpace(bytes, from: 0))
      let rest = JSONScanner.skipSpace(bytes, from: end)
      return rest == bytes.byteCount ? nil : JSONError(.textAfterValue, in: bytes, at: rest)
    } catch {
      return error
    }
  }
}
