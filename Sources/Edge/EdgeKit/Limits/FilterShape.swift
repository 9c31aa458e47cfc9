package import Core

/// The number of levels of a filter with wildcards, and which of them are `+`. `a/+/b` and `c/+/d/#` have the same
/// shape.
///
/// Of any number of filters with one shape, a topic can follow only one to each level. So the time for matching a
/// message depends on the shapes that are subscribed, and not on the number of filters.
package struct FilterShape: Hashable {
  /// All shapes of this many levels together are few, so they are not counted.
  private static let freeLevels = 5
  /// The most `deepLevels` that the different shapes of one owner have together.
  package static let mostDeepLevels = 100

  private var levels = 0
  /// A shape with more levels than bits is refused for its levels.
  private var wildcards: UInt128 = 0

  package var deepLevels: Int { levels - Self.freeLevels }

  /// Nil if the filter has no wildcards, or no deep levels.
  package init?(_ filter: Filter) {
    guard filter.hasWildcard else { return nil }
    filter.bytes.withUnsafeBytes { bytes in
      for byte in bytes {
        if byte == UInt8(ascii: "+") { wildcards |= 1 << levels }
        if byte == UInt8(ascii: "/") { levels += 1 }
      }
      if bytes.last != UInt8(ascii: "#") { levels += 1 }
    }
    guard deepLevels > 0 else { return nil }
  }
}

extension Problem {
  package static var tooManyShapes: Problem {
    Problem(
      .badRequest,
      "Your filters with wildcards have too many different shapes. Use fewer levels, or put '+' at the same levels in all of them."
    )
  }
}
