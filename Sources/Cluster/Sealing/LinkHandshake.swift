public import Core
import Gossip

/// The result of processing some input of a handshake.
public struct LinkHandshakeProgress: Sendable {
  /// The number of input bytes that were consumed. Bytes after the end of the handshake belong to the link.
  public let consumed: Int
  /// Set once, when the other side is authenticated.
  public let established: LinkHandshakeResult?
}

/// The result of a successful handshake.
public struct LinkHandshakeResult: Sendable {
  public let keys: LinkKeys
  public let version: UInt8
}

/// The handshake at the start of a connection between two nodes. Each node proves that it has the cluster secret, and
/// both derive new keys. Even someone who records the connection and learns the secret later does not get these keys.
/// The handshake follows the Noise pattern NNpsk0 (X25519, HKDF-SHA256), with key confirmation by both sides:
///
///     initiator                                                     responder
///     hello: versions, key id, public key, MAC with the secret ───▶
///               ◀───── answer: version, public key, MAC with the secret and the shared key, over all bytes so far
///     confirm: MAC over all bytes so far ──────────────────────────▶
///
/// It proves membership in the cluster, but not the identity of the member. A replayed hello gets an answer, but the
/// handshake cannot be completed. When `receive` throws, send `output` and then close the connection. The caller also
/// limits how long it waits for the other side. Each side keeps at most 144 bytes of the handshake.
public struct LinkHandshake: ~Copyable {
  /// The protocol versions that this release supports.
  public static let versions: ClosedRange<UInt8> = 1...1

  let secret: ClusterSecret
  let versions: ClosedRange<UInt8>
  var stage: Stage
  /// Set to nil as soon as the keys are derived.
  var ephemeral: EphemeralKey?
  /// All bytes that both sides have sent so far.
  var transcript = ByteBuffer(capacity: LinkHandshakeMessage.Hello.length + LinkHandshakeMessage.Answer.length)

  enum Stage {
    case awaitsHello
    case awaitsAnswer
    case awaitsConfirm(LinkKeySchedule, version: UInt8)
    case established
    case refused(LinkHandshakeError)
  }

  private init(_ secret: ClusterSecret, _ versions: ClosedRange<UInt8>, _ privateKey: RawSpan, _ stage: Stage) {
    self.secret = secret
    self.versions = versions
    self.stage = stage
    ephemeral = EphemeralKey(privateKey)
  }

  /// Creates the side that opened the connection, and appends its hello to `output`. `privateKey` must be 32 new random
  /// bytes from the operating system, used only for this handshake.
  public static func initiator(
    secret: ClusterSecret, privateKey: RawSpan, versions: ClosedRange<UInt8> = LinkHandshake.versions,
    into output: inout ByteBuffer
  ) -> LinkHandshake {
    var handshake = LinkHandshake(secret, versions, privateKey, .awaitsAnswer)
    handshake.sendHello(into: &output)
    return handshake
  }

  /// Creates the side that accepted the connection. For `privateKey` see `initiator`.
  public static func responder(
    secret: ClusterSecret, privateKey: RawSpan, versions: ClosedRange<UInt8> = LinkHandshake.versions
  ) -> LinkHandshake {
    LinkHandshake(secret, versions, privateKey, .awaitsHello)
  }

  /// Processes received bytes, starting with the first one that was not consumed, and appends the response to `output`.
  public mutating func receive(_ input: RawSpan, into output: inout ByteBuffer) throws(LinkHandshakeError) -> LinkHandshakeProgress {
    do throws(LinkHandshakeError) {
      switch stage {
      case .awaitsHello: return try receiveHello(input, into: &output)
      case .awaitsAnswer: return try receiveAnswer(input, into: &output)
      case .awaitsConfirm(let schedule, let version): return try receiveConfirm(input, schedule, version)
      case .established: return LinkHandshakeProgress(consumed: 0, established: nil)
      case .refused(let refusal): throw refusal
      }
    } catch {
      // Send only one refusal. Later input does not change the result.
      if case .awaitsHello = stage { LinkHandshakeMessage.append(error, versions: versions, to: &output) }
      stage = .refused(error)
      ephemeral = nil
      throw error
    }
  }
}
