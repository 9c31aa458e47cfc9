package import Core

/// Bytes with a checksum, as one line of a small file in the data directory.
package enum CheckedText {
  package static func text(of body: Bytes) -> String {
    var buffer = ByteBuffer()
    buffer.append(body)
    buffer.append(littleEndian: body.withUnsafeBytes { CRC32C.of($0) })
    return buffer.withUnsafeBytes { $0.map { String(UInt16($0) + 256, radix: 16).dropFirst() }.joined() } + "\n"
  }

  /// nil if the text is damaged.
  package static func bytes(in text: String) -> Bytes? {
    let digits = Array(text.utf8.dropLast())
    guard text.hasSuffix("\n"), digits.count.isMultiple(of: 2), digits.count >= 10 else { return nil }
    var bytes: [UInt8] = []
    for index in stride(from: 0, to: digits.count, by: 2) {
      guard let byte = UInt8(String(decoding: digits[index...index + 1], as: UTF8.self), radix: 16) else { return nil }
      bytes.append(byte)
    }
    let body = Bytes(Array(bytes.dropLast(4)))
    let sum = bytes.suffix(4).enumerated().reduce(UInt32(0)) { $0 | UInt32($1.element) << UInt32(8 * $1.offset) }
    return body.withUnsafeBytes { CRC32C.of($0) } == sum ? body : nil
  }
}

extension ShardMap {
  var checkedText: String { CheckedText.text(of: encodedWithinLimits()) }

  /// nil if the text is damaged.
  static func decode(checkedText text: String) -> ShardMap? {
    guard let bytes = CheckedText.bytes(in: text) else { return nil }
    do throws(CodingError) { return try ShardMap(decoding: bytes) } catch { return nil }
  }
}
