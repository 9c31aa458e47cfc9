public import Core

// A profile is u8 version, then fields. Each field is u8 tag, u16 length and the value. Unknown tags are ignored, so
// that newer nodes can add fields. A known tag with an invalid value makes the profile malformed.

extension MemberProfile {
  static let encodingVersion: UInt8 = 1

  private enum Tag: UInt8 {
    case role = 1
    case boot = 2
    case name = 3
    case version = 4
    case clientAddress = 5
    case rack = 7
    case cluster = 8
    case bootstrapExpect = 9
    case draining = 10
  }

  /// Encodes the profile. Requires that `problem` is nil.
  public func encode(into buffer: inout ByteBuffer) {
    precondition(problem == nil, "a text in the profile is too long")
    let start = buffer.count
    buffer.append(Self.encodingVersion)
    buffer.append(field: Tag.role.rawValue, number: role.rawValue)
    buffer.append(field: Tag.boot.rawValue, number: boot)
    buffer.append(field: Tag.name.rawValue, text: name)
    buffer.append(field: Tag.version.rawValue, text: version)
    buffer.append(field: Tag.clientAddress.rawValue, text: clientAddress)
    buffer.append(field: Tag.rack.rawValue, text: rack)
    if let cluster { buffer.append(field: Tag.cluster.rawValue, number: cluster.value) }
    if bootstrapExpect != 0 { buffer.append(field: Tag.bootstrapExpect.rawValue, number: bootstrapExpect) }
    if isDraining { buffer.append(field: Tag.draining.rawValue, number: UInt8(1)) }
    assert(
      buffer.count - start <= GossipLimits.profile,
      "the length limits of the texts allow a profile larger than the limit")
  }

  var encoded: Bytes {
    var buffer = ByteBuffer(capacity: 128)
    encode(into: &buffer)
    return buffer.freeze()
  }

  /// Decodes a profile of this version. Fields that a later release added are ignored.
  public init(decoding bytes: RawSpan) throws(GossipError) {
    self.init(role: .all, boot: 0, name: "")
    guard bytes.byteCount <= GossipLimits.profile else { throw .malformedProfile }
    var reader = FieldReader<GossipError>(bytes)
    guard try reader.u8() == Self.encodingVersion else { throw .malformedProfile }
    while !reader.isAtEnd {
      let number = try reader.u8()
      let value = bytes.extracting(try reader.skip(Int(try reader.u16())))
      guard let tag = Tag(rawValue: number) else { continue }
      try decodeField(tag, value)
    }
  }

  private mutating func decodeField(_ tag: Tag, _ value: RawSpan) throws(GossipError) {
    switch tag {
    case .role:
      guard let found = Role(rawValue: try value.singleByte()) else { throw .malformedProfile }
      role = found
    case .boot: boot = try value.singleNumber()
    case .name: name = try value.text(atMost: Self.maximumName)
    case .version: version = try value.text(atMost: Self.maximumVersion)
    case .clientAddress: clientAddress = try value.text(atMost: Self.maximumAddress)
    case .rack: rack = try value.text(atMost: Self.maximumRack)
    case .cluster: cluster = ClusterID(try value.singleNumber())
    case .bootstrapExpect: bootstrapExpect = try value.singleByte()
    case .draining: isDraining = try value.singleByte() != 0
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func append<T: FixedWidthInteger & BitwiseCopyable>(field tag: UInt8, number: T) {
    append(tag)
    append(littleEndian: UInt16(MemoryLayout<T>.size))
    append(littleEndian: number)
  }

  /// Appends a text field. An empty text is left out.
  fileprivate mutating func append(field tag: UInt8, text: String) {
    guard !text.isEmpty else { return }
    append(tag)
    append(littleEndian: UInt16(text.utf8.count))
    append(text: text)
  }
}

extension RawSpan {
  fileprivate func singleByte() throws(GossipError) -> UInt8 {
    guard byteCount == 1 else { throw .malformedProfile }
    return byte(at: 0)
  }

  fileprivate func singleNumber() throws(GossipError) -> UInt64 {
    guard byteCount == 8 else { throw .malformedProfile }
    return UInt64(littleEndian: unsafe unsafeLoadUnaligned(as: UInt64.self))
  }

  fileprivate func text(atMost limit: Int) throws(GossipError) -> String {
    guard byteCount <= limit else { throw .malformedProfile }
    guard let text = withUnsafeBytes({ String(validating: $0, as: UTF8.self) }) else { throw .malformedProfile }
    return text
  }
}
