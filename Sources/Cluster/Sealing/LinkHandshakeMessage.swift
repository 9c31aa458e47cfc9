import Core
import Gossip

/// The format of the handshake messages. Numbers are little-endian.
///
///     hello    "TDGL", u8 lowest and u8 highest version, u32 key id, 32 bytes public key, 32 bytes MAC
///     answer   "TDGL", u8 0xa0, u8 version, 32 bytes public key, 32 bytes MAC
///     refusal  "TDGL", u8 0xa1, u8 reason, u8 lowest and u8 highest version
///     confirm  32 bytes MAC
///
/// The first six bytes of a hello, and refusals, stay the same in all future versions.
enum LinkHandshakeMessage {
  static let magic: StaticString = "TDGL"
  static let magicLength = 4
  static let macLength = HMACSHA256.length

  /// These values never occur at this position of a hello. So a hello that is sent back cannot be taken for an answer.
  enum Kind: UInt8 {
    case answer = 0xa0
    case refusal = 0xa1
  }

  enum Hello {
    static let versionsAt = 4
    static let keyAt = 6
    static let publicKeyAt = 10
    static let macAt = publicKeyAt + EphemeralKey.length
    static let length = macAt + macLength
  }

  enum Answer {
    static let kindAt = 4
    static let versionAt = 5
    static let publicKeyAt = 6
    static let macAt = publicKeyAt + EphemeralKey.length
    static let length = macAt + macLength
  }

  enum Refusal {
    static let reasonAt = 5
    static let versionsAt = 6
    static let length = 8
  }

  /// Whether the received part of `input` starts with the magic bytes.
  static func hasMagicBytes(_ input: RawSpan) -> Bool {
    for index in 0..<min(magicLength, input.byteCount) where input.byte(at: index) != magic.utf8Start[index] { return false }
    return true
  }

  /// The version range at `offset`; nil if it is invalid.
  static func versions(_ input: RawSpan, at offset: Int) -> ClosedRange<UInt8>? {
    let (lowest, highest) = (input.byte(at: offset), input.byte(at: offset + 1))
    return lowest <= highest ? lowest...highest : nil
  }

  /// Appends a refusal with the reason. It is not authenticated, so the receiver only ends this one attempt. A client
  /// that does not use this protocol gets no reply.
  static func append(_ refusal: LinkHandshakeError, versions: ClosedRange<UInt8>, to buffer: inout ByteBuffer) {
    guard let reason = refusal.reason else { return }
    buffer.append(magic)
    buffer.append(Kind.refusal.rawValue)
    buffer.append(reason)
    buffer.append(versions.lowerBound)
    buffer.append(versions.upperBound)
  }

  /// The reason that the other side has sent.
  static func refusal(_ input: RawSpan, ours: ClosedRange<UInt8>, key: SealKeyID) -> LinkHandshakeError {
    guard let theirs = versions(input, at: Refusal.versionsAt) else { return .malformed }
    switch input.byte(at: Refusal.reasonAt) {
    case 1 where !ours.overlaps(theirs): return .unsupportedVersion(ours: ours, theirs: theirs)
    case 2: return .unknownKey(key)
    case 3: return .invalidMAC
    default: return .malformed
    }
  }
}

extension LinkHandshakeError {
  fileprivate var reason: UInt8? {
    switch self {
    case .notTidings: nil
    case .unsupportedVersion: 1
    case .unknownKey: 2
    case .invalidMAC: 3
    case .malformed: 4
    }
  }
}
