import Core
import Gossip

@testable import Sealing

func hex(_ text: String) -> [UInt8] {
  let digits = text.utf8.filter { $0 != UInt8(ascii: " ") }
  return stride(from: 0, to: digits.count, by: 2).map { at in
    UInt8(String(decoding: digits[at..<at + 2], as: UTF8.self), radix: 16)!
  }
}

func array(_ span: RawSpan) -> [UInt8] { (0..<span.byteCount).map { span.byte(at: $0) } }

func secret(_ lines: String...) throws(ClusterSecretError) -> ClusterSecret {
  try ClusterSecret(parsing: Array(lines.joined(separator: "\n").utf8).span.bytes)
}

/// Secrets for tests only.
let oldSecret = "a secret of the old days"
let newSecret = "a secret of the new days"

func randomBytes(_ count: Int, _ random: inout SeededGenerator) -> [UInt8] {
  (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next() >> 20) }
}

extension SealKey: Equatable {
  static func == (one: SealKey, other: SealKey) -> Bool { isEqualInConstantTime(one.bytes, other.bytes) }
}
