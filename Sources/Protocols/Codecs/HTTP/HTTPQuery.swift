public import Core

/// Iterates over the `name=value` pairs of a query. Nothing is decoded or copied until the caller requests it.
public struct HTTPQuery: Sendable {
  private var at: Int
  private let end: Int

  /// Creates an iterator. Without a query, there are no pairs.
  public init(_ query: Range<Int>?) {
    at = query?.lowerBound ?? 0
    end = query?.upperBound ?? 0
  }

  /// One pair. `value` is nil if there is no `=`.
  public struct Pair: Equatable, Sendable {
    public let name: Range<Int>
    public let value: Range<Int>?

    /// Whether the decoded name is `text`.
    public func isNamed(_ text: StaticString, in input: RawSpan) -> Bool {
      PercentCoding.equals(name, in: input, text, plusIsSpace: true)
    }

    /// Appends the decoded value. Returns false if it contains an invalid escape.
    public func decodeValue(in input: RawSpan, into buffer: inout ByteBuffer) -> Bool {
      guard let value else { return true }
      return PercentCoding.decode(value, in: input, plusIsSpace: true, into: &buffer)
    }
  }

  /// Returns the next pair. Empty pairs are skipped.
  public mutating func next(in input: RawSpan) -> Pair? {
    while at < end {
      let start = at
      var equals: Int?
      while at < end, input.byte(at: at) != UInt8(ascii: "&") {
        if equals == nil, input.byte(at: at) == UInt8(ascii: "=") { equals = at }
        at += 1
      }
      let stop = at
      at += 1
      if stop > start {
        return Pair(name: start..<(equals ?? stop), value: equals.map { $0 + 1..<stop })
      }
    }
    return nil
  }
}
