import Core

/// The line before a chunk: its size, and chunk extensions, which are validated and ignored.
struct ChunkSizeLine {
  let size: Int
  /// The number of bytes between the size and the line break.
  let extensionBytes: Int
  /// The offset at which the chunk's data begins.
  let end: Int

  /// More digits than any valid size needs.
  static let maximumDigits = 16

  /// Reads the line that begins at `start`. Returns nil if it is incomplete. Throws at the first invalid byte.
  static func read(_ input: RawSpan, from start: Int, limit: Int) throws(HTTPDecodeError) -> ChunkSizeLine? {
    var size: UInt64 = 0
    var at = start
    while at < input.byteCount, let digit = input.byte(at: at).hexadecimalValue {
      guard at - start < maximumDigits else { throw .malformedChunkSize }
      size = size << 4 | UInt64(digit)
      at += 1
    }
    guard at < input.byteCount else { return nil }
    guard at > start else { throw parseError(input.byte(at: at), .malformedChunkSize) }
    guard let size = Int(exactly: size) else { throw .malformedChunkSize }
    let sizeEnd = at
    var grammar = ChunkExtensionState.afterSize
    while input.byte(at: at) != .carriageReturn || grammar.isInsideQuotes {
      guard let next = grammar.next(after: input.byte(at: at)) else {
        throw parseError(input.byte(at: at), at == sizeEnd ? .malformedChunkSize : .malformedChunkExtension)
      }
      grammar = next
      at += 1
      guard at - start < limit else { throw .chunkLineTooLong }
      guard at < input.byteCount else { return nil }
    }
    guard grammar.isValidEnd else { throw .malformedChunkExtension }
    guard at + 1 < input.byteCount else { return nil }
    guard input.byte(at: at + 1) == .lineFeed else { throw .bareCarriageReturn }
    return ChunkSizeLine(size: size, extensionBytes: at - sizeEnd, end: at + 2)
  }

  private static func parseError(_ byte: UInt8, _ otherwise: HTTPDecodeError) -> HTTPDecodeError {
    switch byte {
    case .lineFeed: .bareLineFeed
    default: otherwise
    }
  }
}

/// The parser state within `*( BWS ";" BWS name [ BWS "=" BWS value ] )`.
private enum ChunkExtensionState {
  case afterSize, blankBeforeSemicolon, beforeName, name, blankAfterName, beforeValue, token, quoted, escaped,
    afterQuoted

  var isValidEnd: Bool {
    switch self {
    case .afterSize, .name, .token, .afterQuoted: true
    case .blankBeforeSemicolon, .beforeName, .blankAfterName, .beforeValue, .quoted, .escaped: false
    }
  }

  var isInsideQuotes: Bool { self == .quoted || self == .escaped }

  /// Returns the state after one more byte, or nil if the byte is not allowed here.
  func next(after byte: UInt8) -> ChunkExtensionState? {
    switch self {
    case .afterSize, .blankBeforeSemicolon, .afterQuoted: return separator(byte, blank: .blankBeforeSemicolon)
    case .beforeName:
      if byte.isBlank { return .beforeName }
      return CharacterClass.token.contains(byte) ? .name : nil
    case .name:
      if CharacterClass.token.contains(byte) { return .name }
      return byte == UInt8(ascii: "=") ? .beforeValue : separator(byte, blank: .blankAfterName)
    case .blankAfterName:
      return byte == UInt8(ascii: "=") ? .beforeValue : separator(byte, blank: .blankAfterName)
    case .beforeValue:
      if byte.isBlank { return .beforeValue }
      if byte == UInt8(ascii: "\"") { return .quoted }
      return CharacterClass.token.contains(byte) ? .token : nil
    case .token: return CharacterClass.token.contains(byte) ? .token : separator(byte, blank: .blankBeforeSemicolon)
    case .quoted:
      if byte == UInt8(ascii: "\"") { return .afterQuoted }
      if byte == UInt8(ascii: "\\") { return .escaped }
      return ChunkExtensionState.isText(byte) ? .quoted : nil
    case .escaped: return ChunkExtensionState.isText(byte) ? .quoted : nil
    }
  }

  private func separator(_ byte: UInt8, blank: ChunkExtensionState) -> ChunkExtensionState? {
    if byte == UInt8(ascii: ";") { return .beforeName }
    return byte.isBlank ? blank : nil
  }

  private static func isText(_ byte: UInt8) -> Bool { byte == .tab || (byte >= 0x20 && byte != 0x7f) }
}
