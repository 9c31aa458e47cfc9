/// A mistake in the command line or in the configuration: what is wrong, and what to do.
public struct UsageError: Error, Hashable, Sendable, CustomStringConvertible {
  /// What is wrong. It names the option and, for a file, the line.
  public let problem: String
  /// What to do. Empty if the problem already says it.
  public let hint: String

  public init(_ problem: String, hint: String = "") {
    self.problem = problem
    self.hint = hint
  }

  public var description: String { hint.isEmpty ? problem : "\(problem); \(hint)" }
}

/// Finds the name that the user probably meant.
public enum NearestName {
  /// The closest of `candidates`, if it is close enough to suggest. O(candidates × length²).
  public static func of(_ name: String, among candidates: [String], allowing most: Int = 4) -> String? {
    let wanted = Array(name.lowercased().utf8.prefix(maximumLength))
    let allowed = min(most, max(1, wanted.count / 3))
    var best: (name: String, distance: Int)?
    for candidate in candidates {
      let distance = editDistance(wanted, Array(candidate.lowercased().utf8.prefix(maximumLength)))
      if distance <= allowed, distance < (best?.distance ?? Int.max) { best = (candidate, distance) }
    }
    return best?.name
  }

  /// Only this many bytes of a name are compared.
  private static let maximumLength = 64

  /// The number of insertions, deletions, replacements and swaps of neighbours that turn `a` into `b`.
  private static func editDistance(_ a: [UInt8], _ b: [UInt8]) -> Int {
    var beforeLast = [Int](repeating: 0, count: b.count + 1)
    var last = Array(0...b.count)
    for i in a.indices {
      var row = [i + 1] + [Int](repeating: 0, count: b.count)
      for j in b.indices {
        row[j + 1] = min(last[j + 1] + 1, row[j] + 1, last[j] + (a[i] == b[j] ? 0 : 1))
        if i > 0, j > 0, a[i] == b[j - 1], a[i - 1] == b[j] { row[j + 1] = min(row[j + 1], beforeLast[j - 1] + 1) }
      }
      beforeLast = last
      last = row
    }
    return last[b.count]
  }
}
