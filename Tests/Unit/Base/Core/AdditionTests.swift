import Core
import Testing

/// One type in three releases.
private struct First: Coded, Equatable {
  static let blanks = [First(id: 0)]
  var id: UInt8

  func coded(by c: Coder) -> Self { Self(id: c.number(id)) }
}

private struct Second: Coded, Equatable {
  static let blanks = [Second(id: 0)]
  var id: UInt8
  var size: UInt16?
  var other: First?

  func coded(by c: Coder) -> Self {
    Self(id: c.number(id), size: c.added(1, size, blank: 0, c.number), other: c.added(2, other))
  }
}

private struct Third: Coded, Equatable {
  static let blanks = [Third(id: 0)]
  var id: UInt8
  var other: Second?

  func coded(by c: Coder) -> Self { Self(id: c.number(id), other: c.added(2, other)) }
}

private struct Misplaced: Coded {
  static let blanks = [Misplaced()]
  var offset: Offset?
  var id: UInt8 = 0

  func coded(by c: Coder) -> Self { Self(offset: c.added(1, offset), id: c.number(id)) }
}

@Suite struct AdditionTests {
  @Test("A release skips the additions that it does not know, also in nested values, and finds nil for missing ones")
  func releases() throws {
    let second = Second(id: 7, size: 8, other: First(id: 9))
    let bytes = try second.encoded()
    #expect(bytes.array == [7, 1, 2, 0, 0, 0, 8, 0, 2, 2, 0, 0, 0, 9, 0, 0])
    #expect(try First(decoding: bytes) == First(id: 7))
    #expect(try Second(decoding: bytes) == second)
    #expect(try Third(decoding: bytes) == Third(id: 7, other: Second(id: 9)))
    #expect(try Second(decoding: Third(id: 1, other: second).encoded()) == Second(id: 1, other: First(id: 7)))
    #expect(try Second(id: 7).encoded() == First(id: 7).encoded())
    for cut in 0..<bytes.count {
      #expect(throws: CodingError.truncated) { try First(decoding: bytes.slice(0..<cut)) }
      #expect(throws: CodingError.truncated) { try Second(decoding: bytes.slice(0..<cut)) }
    }
  }

  @Test("An addition before another field is refused even while it is nil, and so are wrong lengths and repeated tags")
  func mistakes() {
    #expect(throws: CodingError.invalid("a field follows an addition")) { try Misplaced().encoded() }
    for bytes: [UInt8] in [[7, 1, 1, 0, 0, 0, 8, 0, 0], [7, 5, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0]] {
      #expect(throws: CodingError.self) { try Second(decoding: Bytes(bytes)) }
    }
  }

  @Test("A node that changes the settings keeps those of later releases, up to a limit")
  func settings() throws {
    func newer(replicas: Int, length: Int) -> Bytes {
      let addition = [200, UInt8(length % 256), UInt8(length / 256), 0, 0] + [UInt8](repeating: 1, count: length)
      return Bytes(Array(ClusterSettings(replicas: replicas).bytes.array.dropLast()) + addition + [0])
    }
    let limit = ClusterSettings.maximumAddedBytes
    var settings = try ClusterSettings(decoding: newer(replicas: 3, length: limit - 5))
    settings.replicas = 5
    #expect(settings.bytes == newer(replicas: 5, length: limit - 5))
    #expect(throws: CodingError.tooLong(limit: limit)) {
      try ClusterSettings(decoding: newer(replicas: 3, length: limit - 4))
    }
  }
}
