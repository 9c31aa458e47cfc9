import Core
import Gossip

extension LinkHandshake {
  mutating func receiveHello(_ input: RawSpan, into output: inout ByteBuffer) throws(LinkHandshakeError) -> LinkHandshakeProgress {
    typealias Hello = LinkHandshakeMessage.Hello
    guard LinkHandshakeMessage.hasMagicBytes(input) else { throw .notTidings }
    // Check the versions first, as soon as they have arrived, because the rest may differ in later versions.
    guard input.byteCount >= Hello.keyAt else { return LinkHandshakeProgress(consumed: 0, established: nil) }
    guard let theirs = LinkHandshakeMessage.versions(input, at: Hello.versionsAt) else { throw .malformed }
    guard theirs.overlaps(versions) else { throw .unsupportedVersion(ours: versions, theirs: theirs) }
    guard input.byteCount >= Hello.length else { return LinkHandshakeProgress(consumed: 0, established: nil) }
    let id = SealKeyID(
      UInt32(littleEndian: unsafe input.unsafeLoadUnaligned(fromByteOffset: Hello.keyAt, as: UInt32.self)))
    guard let key = secret.keys.first(where: { $0.id == id }) else { throw .unknownKey(id) }
    // Check the MAC before any public-key operation, so that an unauthenticated client costs only one hash.
    let code = LinkKeySchedule.helloCode(input.extracting(0..<Hello.macAt), cluster: key.linkKey)
    guard isEqualInConstantTime(code.bytes, input.extracting(Hello.macAt..<Hello.length)) else { throw .invalidMAC }
    guard let shared = ephemeral!.sharedSecret(with: input.extracting(Hello.publicKeyAt..<Hello.macAt)) else {
      throw .malformed
    }
    let version = min(theirs.upperBound, versions.upperBound)
    transcript.append(input.extracting(0..<Hello.length))
    transcript.append(LinkHandshakeMessage.magic)
    transcript.append(LinkHandshakeMessage.Kind.answer.rawValue)
    transcript.append(version)
    ephemeral!.appendPublicKey(to: &transcript)
    ephemeral = nil
    let schedule = LinkKeySchedule(cluster: key.linkKey, shared: shared, transcript: transcript.bytes)
    let answerCode = schedule.answerCode(transcript.bytes)
    transcript.append(answerCode.bytes)
    output.append(transcript.bytes.extracting(Hello.length..<transcript.count))
    stage = .awaitsConfirm(schedule, version: version)
    return LinkHandshakeProgress(consumed: Hello.length, established: nil)
  }

  mutating func receiveConfirm(
    _ input: RawSpan, _ schedule: LinkKeySchedule, _ version: UInt8
  ) throws(LinkHandshakeError) -> LinkHandshakeProgress {
    let length = LinkHandshakeMessage.macLength
    guard input.byteCount >= length else { return LinkHandshakeProgress(consumed: 0, established: nil) }
    let code = schedule.confirmCode(transcript.bytes)
    guard isEqualInConstantTime(code.bytes, input.extracting(0..<length)) else { throw .invalidMAC }
    stage = .established
    return LinkHandshakeProgress(consumed: length, established: LinkHandshakeResult(keys: schedule.responderKeys, version: version))
  }
}
