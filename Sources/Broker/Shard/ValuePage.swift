internal import Core

/// Selects the current values with the lowest offsets that fit into one page, from values in any order.
struct ValuePage {
  private(set) var values: [Bytes] = []
  private(set) var hasMore = false
  private let after: Offset
  /// Decreases when values are left out.
  private var upTo: Offset
  private let maximumBytes: Int
  private var bytes = 0

  init(after: Offset, upTo: Offset, maximumBytes: Int) {
    self.after = after
    self.upTo = upTo
    self.maximumBytes = maximumBytes
  }

  func wants(_ value: Bytes, at now: WallTime) -> Bool {
    withExtendedLifetime(value) {
      let record = value.recordView
      return after < record.offset && record.offset <= upTo && !record.isExpired(at: now)
    }
  }

  mutating func add(_ value: Bytes) {
    values.append(value)
    bytes += value.count
    if bytes / 2 > maximumBytes { trim() }
  }

  /// Sorts the values, and leaves out those that do not fit.
  mutating func trim() {
    values.sort { $0.recordView.offset < $1.recordView.offset }
    while bytes > maximumBytes, values.count > 1 {
      let last = values.removeLast()
      bytes -= last.count
      upTo = withExtendedLifetime(last) { Offset(last.recordView.offset.value - 1) }
      hasMore = true
    }
  }
}
