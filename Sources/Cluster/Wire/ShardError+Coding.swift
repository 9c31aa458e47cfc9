internal import Core
internal import Feeds

// An error is u8 part and its fields.

private enum Part: UInt8 {
  case headMoved = 1
  case diskFull = 2
  case retainedFull = 64
  case journalFailed = 3
  case damaged = 4
  case invalid = 40
  case overloaded = 5
  case notLeader = 6
  case electing = 7
  case noQuorum = 8
  case unknownOutcome = 9
  case feature = 10
  case quotaExceeded = 32
  case retryTooLate = 33
  case topicClosed = 13
  case streamRefused = 14
}

extension ByteBuffer {
  mutating func append(_ refusal: ShardError) {
    switch refusal {
    case .headMoved(let offset):
      append(Part.headMoved.rawValue)
      append(offset)
    case .topicClosed(let offset):
      append(Part.topicClosed.rawValue)
      append(offset)
    case .streamRefused(let refusal):
      append(Part.streamRefused.rawValue)
      append(refusal)
    case .diskFull: append(Part.diskFull.rawValue)
    case .retainedFull: append(Part.retainedFull.rawValue)
    case .journalFailed(let text):
      append(Part.journalFailed.rawValue)
      append(reason: text)
    case .damaged(let text):
      append(Part.damaged.rawValue)
      append(reason: text)
    case .invalid(let text):
      append(Part.invalid.rawValue)
      append(reason: text)
    case .overloaded: append(Part.overloaded.rawValue)
    case .notLeader(let leader):
      append(Part.notLeader.rawValue)
      append(boolean: leader != nil)
      if let leader { append(littleEndian: leader.value) }
    case .electing: append(Part.electing.rawValue)
    case .noQuorum: append(Part.noQuorum.rawValue)
    case .unknownOutcome: append(Part.unknownOutcome.rawValue)
    case .feature(let tag, let code):
      append(Part.feature.rawValue)
      append(tag.value)
      append(code)
    case .quotaExceeded: append(Part.quotaExceeded.rawValue)
    case .retryTooLate: append(Part.retryTooLate.rawValue)
    }
  }

}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func refusal() throws(WireError) -> ShardError {
    let number = try u8()
    guard let part = Part(rawValue: number) else { throw .unknownPart(number) }
    switch part {
    case .headMoved: return .headMoved(try offset())
    case .topicClosed: return .topicClosed(try offset())
    case .streamRefused: return .streamRefused(try streamRefusal())
    case .diskFull: return .diskFull
    case .retainedFull: return .retainedFull
    case .journalFailed: return .journalFailed(try text(atMost: WireLimits.reason))
    case .damaged: return .damaged(try text(atMost: WireLimits.reason))
    case .invalid: return .invalid(try text(atMost: WireLimits.reason))
    case .overloaded: return .overloaded
    case .notLeader: return .notLeader(try boolean() ? try node() : nil)
    case .electing: return .electing
    case .noQuorum: return .noQuorum
    case .unknownOutcome: return .unknownOutcome
    case .feature: return .feature(FeatureTag(try u8()), code: try u8())
    case .quotaExceeded: return .quotaExceeded
    case .retryTooLate: return .retryTooLate
    }
  }

}
