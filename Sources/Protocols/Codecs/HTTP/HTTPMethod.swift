import Core

/// The method of a request. Methods are case-sensitive, so `get` is not `GET`.
public enum HTTPMethod: Equatable, Sendable {
  case get, head, post, put, delete, options, patch, query
  /// An unsupported method. The range refers to its name in the input.
  case other(Range<Int>)

  /// The name of the method, or nil for `other`.
  public var name: StaticString? {
    switch self {
    case .get: "GET"
    case .head: "HEAD"
    case .post: "POST"
    case .put: "PUT"
    case .delete: "DELETE"
    case .options: "OPTIONS"
    case .patch: "PATCH"
    case .query: "QUERY"
    case .other: nil
    }
  }

  /// Whether the method is defined as safe, which means that it changes nothing.
  public var isSafe: Bool {
    switch self {
    case .get, .head, .options, .query: true
    case .post, .put, .delete, .patch, .other: false
    }
  }

  @inline(__always) static func identify(_ range: Range<Int>, in input: RawSpan) -> HTTPMethod {
    let at = range.lowerBound
    switch range.count {
    case 3:
      if input.starts(with: "GET", at: at) { return .get }
      if input.starts(with: "PUT", at: at) { return .put }
    case 4:
      if input.starts(with: "POST", at: at) { return .post }
      if input.starts(with: "HEAD", at: at) { return .head }
    case 5:
      if input.starts(with: "QUERY", at: at) { return .query }
      if input.starts(with: "PATCH", at: at) { return .patch }
    case 6:
      if input.starts(with: "DELETE", at: at) { return .delete }
    case 7:
      if input.starts(with: "OPTIONS", at: at) { return .options }
    default: break
    }
    return .other(range)
  }
}
