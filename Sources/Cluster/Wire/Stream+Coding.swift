internal import Core
internal import Feeds

// The status of a stream is u8 exists, then u8 flags (1 closed, 2 properties, 4 renewal due), u64 start, u64 newest; u32 count and the names of its
// forks; and its content type and properties. A refusal is u8 part, and a u64 for some.

private let isClosed: UInt8 = 1
private let hasProperties: UInt8 = 2
private let isRenewalDue: UInt8 = 4

private enum Part: UInt8 {
  case notFound = 1
  case deletedWithForks = 2
  case sameExists = 3
  case otherExists = 13
  case expired = 4
  case closed = 5
  case otherContentType = 6
  case sequenceTooLow = 7
  case alreadyAppended = 8
  case newerEpoch = 9
  case epochStartsAtZero = 10
  case sequenceGap = 11
  case tooManyStreams = 12
  case tooManyProducers = 14
  case incomplete = 15
}

extension ByteBuffer {
  mutating func append(_ status: StreamStatus?) throws(WireError) {
    append(boolean: status != nil)
    guard let status else { return }
    append((status.isClosed ? isClosed : 0) | (status.properties != nil ? hasProperties : 0) | (status.isRenewalDue ? isRenewalDue : 0))
    append(status.start)
    append(status.newest)
    try append(count: status.forks.count, atMost: StreamLimits.rememberedForks)
    for name in status.forks { try append(name: name) }
    guard let properties = status.properties else { return }
    append(counted: properties.contentType)
    properties.encode(into: &self)
  }

  mutating func append(_ refusal: StreamRefusal) {
    let (part, value): (Part, UInt64?) =
      switch refusal {
      case .notFound: (.notFound, nil)
      case .deletedWithForks: (.deletedWithForks, nil)
      case .alreadyExists(let isSame): (isSame ? .sameExists : .otherExists, nil)
      case .expired: (.expired, nil)
      case .closed: (.closed, nil)
      case .otherContentType: (.otherContentType, nil)
      case .sequenceTooLow: (.sequenceTooLow, nil)
      case .alreadyAppended(let last): (.alreadyAppended, last)
      case .newerEpoch(let epoch): (.newerEpoch, epoch)
      case .epochStartsAtZero: (.epochStartsAtZero, nil)
      case .sequenceGap(let expected): (.sequenceGap, expected)
      case .tooManyStreams: (.tooManyStreams, nil)
      case .tooManyProducers: (.tooManyProducers, nil)
      case .incomplete: (.incomplete, nil)
      }
    append(part.rawValue)
    if let value { append(littleEndian: value) }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func streamStatus() throws(WireError) -> StreamStatus? {
    guard try boolean() else { return nil }
    let flags = try u8()
    guard flags <= isClosed | hasProperties | isRenewalDue else { throw .unknownPart(flags) }
    let start = try offset()
    var status = StreamStatus(properties: nil, isClosed: flags & isClosed != 0, start: start, newest: try offset())
    status.isRenewalDue = flags & isRenewalDue != 0
    for _ in 0..<(try count(atMost: StreamLimits.rememberedForks, size: 3)) { status.forks.append(try topic().bytes) }
    guard flags & hasProperties != 0 else { return status }
    let contentType = try counted()
    status.properties = try StreamProperties(&self, contentType: contentType)
    guard status.properties != nil else { throw .unknownPart(flags) }
    return status
  }

  @_lifetime(self: copy self)
  mutating func streamRefusal() throws(WireError) -> StreamRefusal {
    let number = try u8()
    guard let part = Part(rawValue: number) else { throw .unknownPart(number) }
    switch part {
    case .notFound: return .notFound
    case .deletedWithForks: return .deletedWithForks
    case .sameExists: return .alreadyExists(isSame: true)
    case .otherExists: return .alreadyExists(isSame: false)
    case .expired: return .expired
    case .closed: return .closed
    case .otherContentType: return .otherContentType
    case .sequenceTooLow: return .sequenceTooLow
    case .alreadyAppended: return .alreadyAppended(try u64())
    case .newerEpoch: return .newerEpoch(try u64())
    case .epochStartsAtZero: return .epochStartsAtZero
    case .sequenceGap: return .sequenceGap(expected: try u64())
    case .tooManyStreams: return .tooManyStreams
    case .tooManyProducers: return .tooManyProducers
    case .incomplete: return .incomplete
    }
  }
}
