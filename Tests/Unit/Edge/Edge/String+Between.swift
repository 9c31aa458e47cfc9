import TestSupport

extension String {
  func components(of part: String) -> Int { all(between: part, and: "").count }

  func text(between start: String, and end: String) -> String? { all(between: start, and: end).first }

  /// Returns all parts of the string between `start` and the next `end`.
  func all(between start: String, and end: String) -> [String] {
    var found: [String] = []
    var rest = Array(utf8)[...]
    let start = Array(start.utf8)
    let end = Array(end.utf8)
    while let at = rest.start(of: start) {
      rest = rest[(at + start.count)...]
      guard let stop = rest.start(of: end) else { return found }
      found.append(String(decoding: rest[..<stop], as: UTF8.self))
    }
    return found
  }
}
