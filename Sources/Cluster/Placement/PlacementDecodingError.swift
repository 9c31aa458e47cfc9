public import Core

/// Why bytes could not be decoded.
public enum PlacementDecodingError: FieldReaderError, Hashable, Sendable {
  case tooLong
  case truncated
  case trailingBytes
  case unknownVersion(UInt8)
  case unknownKind(UInt8)
  /// A number or a text is outside its limits.
  case malformed
}
