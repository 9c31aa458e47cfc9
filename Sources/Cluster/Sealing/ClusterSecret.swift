import Core
public import Gossip

/// The secret that the members of a cluster share: the parsed content of a `--cluster-secret-file`.
///
/// Each line that is not empty and does not start with `#` is one secret. The first is used for sending, all of them
/// for receiving. So a secret can be changed without downtime: add the new one as the second line on every node, then
/// move it to the front on every node, then remove the old one.
///
/// The secrets themselves are not kept after keys were derived from them.
public struct ClusterSecret: Sendable, CustomStringConvertible, CustomReflectable {
  /// The minimum length in bytes. Text that people type has little randomness, so this is a low limit.
  public static let minimumLength = 16
  /// The maximum length in bytes.
  public static let maximumLength = 1024
  /// The maximum number of secrets.
  public static let maximumSecrets = 8

  /// The keys in the order of the file. The first is used for sending.
  public let keys: [ClusterKey]

  public var sendingKey: ClusterKey { keys[0] }
  public var keyIDs: [SealKeyID] { keys.map(\.id) }

  public init(parsing text: RawSpan) throws(ClusterSecretError) {
    var found: [(line: Int, range: Range<Int>)] = []
    var keys: [ClusterKey] = []
    var lines = SecretLines(text)
    while let (line, range) = lines.next() {
      for index in range where text.byte(at: index) < 0x20 || text.byte(at: index) == 0x7f {
        throw .controlCharacter(line: line)
      }
      guard range.count >= ClusterSecret.minimumLength else { throw .tooShort(line: line, bytes: range.count) }
      guard range.count <= ClusterSecret.maximumLength else { throw .tooLong(line: line, bytes: range.count) }
      for other in found where isEqualInConstantTime(text.extracting(range), text.extracting(other.range)) {
        throw .duplicate(line: line, first: other.line)
      }
      guard keys.count < ClusterSecret.maximumSecrets else { throw .tooMany(line: line) }
      let key = ClusterKey(text.extracting(range))
      if let same = keys.firstIndex(where: { $0.id == key.id }) {
        throw .sameKeyID(line: line, first: found[same].line)
      }
      found.append((line, range))
      keys.append(key)
    }
    guard !keys.isEmpty else { throw .empty }
    self.keys = keys
  }

  public var description: String {
    let others = keys.dropFirst().map { ", \($0.id.hexadecimal)" }.joined()
    return
      "sending with key \(sendingKey.id.hexadecimal)\(others.isEmpty ? "" : ", receiving with\(others.dropFirst()) too")"
  }
  public var customMirror: Mirror { Mirror(self, children: [:]) }
}

/// The keys derived from one of the cluster's secrets.
public struct ClusterKey: Sendable, CustomStringConvertible, CustomReflectable {
  /// Tells a receiver which key to use. It is sent unencrypted.
  public let id: SealKeyID
  let gossipKey: SealKey
  /// The pre-shared key for TLS between two nodes.
  public let linkKey: SealKey
  public let sessionTickets: SessionTicketSecret

  init(_ secret: RawSpan) {
    let master = HKDF.extract(salt: RawSpan(), input: secret)
    gossipKey = HKDF.deriveKey(master, "tidings gossip v1 key")
    linkKey = HKDF.deriveKey(master, "tidings link v1")
    sessionTickets = SessionTicketSecret(HKDF.deriveKey(master, "tidings ticket v1"))
    let name = HKDF.deriveKey(master, "tidings gossip v1 id")
    id = SealKeyID(name.bytes.littleEndian(UInt32.self, at: 0))
  }

  public var description: String { "key \(id.hexadecimal)" }
  public var customMirror: Mirror { Mirror(self, children: [:]) }
}

extension SealKeyID {
  /// The identifier as eight digits, for logs and messages.
  public var hexadecimal: String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: 8 - digits.count) + digits
  }
}

/// Finds the lines that contain a secret. Spaces around a secret are ignored, because they are invisible in an editor.
private struct SecretLines: ~Escapable {
  private let text: RawSpan
  private var at = 0
  private var line = 0

  @_lifetime(copy text)
  init(_ text: RawSpan) {
    self.text = text
    // Some editors add an invisible byte order mark.
    let mark: [UInt8] = [0xef, 0xbb, 0xbf]
    if text.byteCount >= mark.count, mark.indices.allSatisfy({ text.byte(at: $0) == mark[$0] }) { at = mark.count }
  }

  @_lifetime(self: copy self)
  mutating func next() -> (line: Int, range: Range<Int>)? {
    while at < text.byteCount {
      var end = at
      while end < text.byteCount, text.byte(at: end) != UInt8(ascii: "\n") { end += 1 }
      var range = at..<end
      at = end + 1
      line += 1
      while let first = range.first, isBlank(text.byte(at: first)) { range.removeFirst() }
      while let last = range.last, isBlank(text.byte(at: last)) { range.removeLast() }
      guard let first = range.first, text.byte(at: first) != UInt8(ascii: "#") else { continue }
      return (line, range)
    }
    return nil
  }

  private func isBlank(_ byte: UInt8) -> Bool {
    byte == UInt8(ascii: " ") || byte == UInt8(ascii: "\t") || byte == UInt8(ascii: "\r")
  }
}
