import Core
import Gossip

extension LinkHandshake {
  mutating func sendHello(into output: inout ByteBuffer) {
    let key = secret.sendingKey
    transcript.append(LinkHandshakeMessage.magic)
    transcript.append(versions.lowerBound)
    transcript.append(versions.upperBound)
    transcript.append(littleEndian: key.id.value)
    ephemeral!.appendPublicKey(to: &transcript)
    let code = LinkKeySchedule.helloCode(transcript.bytes, cluster: key.linkKey)
    transcript.append(code.bytes)
    output.append(transcript.bytes)
  }

  mutating func receiveAnswer(_ input: RawSpan, into output: inout ByteBuffer) throws(LinkHandshakeError) -> LinkHandshakeProgress {
    typealias Answer = LinkHandshakeMessage.Answer
    guard LinkHandshakeMessage.hasMagicBytes(input) else { throw .notTidings }
    guard input.byteCount > Answer.kindAt else { return LinkHandshakeProgress(consumed: 0, established: nil) }
    switch LinkHandshakeMessage.Kind(rawValue: input.byte(at: Answer.kindAt)) {
    case nil: throw .malformed
    case .refusal:
      guard input.byteCount >= LinkHandshakeMessage.Refusal.length else { return LinkHandshakeProgress(consumed: 0, established: nil) }
      throw LinkHandshakeMessage.refusal(input, ours: versions, key: secret.sendingKey.id)
    case .answer:
      guard input.byteCount >= Answer.length else { return LinkHandshakeProgress(consumed: 0, established: nil) }
    }
    // Check the version only after the MAC. An invalid version is then an error of the other node, not of an attacker.
    let version = input.byte(at: Answer.versionAt)
    transcript.append(input.extracting(0..<Answer.macAt))
    let theirs = input.extracting(Answer.publicKeyAt..<Answer.macAt)
    guard let shared = ephemeral!.sharedSecret(with: theirs) else { throw .malformed }
    ephemeral = nil
    let schedule = LinkKeySchedule(cluster: secret.sendingKey.linkKey, shared: shared, transcript: transcript.bytes)
    let code = schedule.answerCode(transcript.bytes)
    guard isEqualInConstantTime(code.bytes, input.extracting(Answer.macAt..<Answer.length)) else { throw .invalidMAC }
    guard versions.contains(version) else { throw .malformed }
    transcript.append(code.bytes)
    output.append(schedule.confirmCode(transcript.bytes).bytes)
    stage = .established
    return LinkHandshakeProgress(
      consumed: Answer.length, established: LinkHandshakeResult(keys: schedule.initiatorKeys, version: version))
  }
}
