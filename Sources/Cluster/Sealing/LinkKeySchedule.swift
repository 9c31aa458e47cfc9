import Core

/// The keys of a link, one for each direction.
public struct LinkKeys: Sendable {
  /// For a `LinkSealer`.
  public let sending: SealKey
  /// For a `LinkOpener`.
  public let receiving: SealKey
}

/// Derives all keys of a handshake from the cluster's key, the shared secret and all exchanged bytes. Each label names
/// a role, so a message that is sent back to its sender is never valid.
struct LinkKeySchedule {
  private let answering: SealKey
  private let confirming: SealKey
  private let toResponder: SealKey
  private let toInitiator: SealKey

  /// Derives the keys. `transcript` is the hello and the answer without its MAC, so each key depends on both public
  /// keys, the offered versions and the chosen one.
  init(cluster: SealKey, shared: SealKey, transcript: RawSpan) {
    let master = HKDF.extract(salt: cluster.bytes, input: shared.bytes)
    answering = HKDF.deriveKey(master, "tidings link v1 responder answers", context: transcript)
    confirming = HKDF.deriveKey(master, "tidings link v1 initiator confirms", context: transcript)
    toResponder = HKDF.deriveKey(master, "tidings link v1 initiator to responder", context: transcript)
    toInitiator = HKDF.deriveKey(master, "tidings link v1 responder to initiator", context: transcript)
  }

  static func helloCode(_ hello: RawSpan, cluster: SealKey) -> SealKey {
    HMACSHA256.authenticationCode(for: hello, key: HKDF.deriveKey(cluster, "tidings link v1 initiator hello").bytes)
  }

  func answerCode(_ transcript: RawSpan) -> SealKey { HMACSHA256.authenticationCode(for: transcript, key: answering.bytes) }
  func confirmCode(_ transcript: RawSpan) -> SealKey { HMACSHA256.authenticationCode(for: transcript, key: confirming.bytes) }

  var initiatorKeys: LinkKeys { LinkKeys(sending: toResponder, receiving: toInitiator) }
  var responderKeys: LinkKeys { LinkKeys(sending: toInitiator, receiving: toResponder) }
}
