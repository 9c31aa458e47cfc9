import Core

/// Finds the end of the headers and rejects invalid control characters. Each byte is checked only once, however the
/// bytes arrive.
struct HeadScanner {
  /// The number of bytes after `base` that are already checked.
  private var scanned: UInt32 = 0
  private(set) var hasStartLine: Bool
  /// Whether the caller has validated the start line before the other headers arrived.
  var isStartLineValidated = false

  /// Creates a scanner. A trailer section has no start line: it begins directly after a line break.
  init(hasStartLine: Bool = false) { self.hasStartLine = hasStartLine }

  var isAtStart: Bool { scanned == 0 }

  enum Outcome {
    case needMore
    /// `end` is the offset after the empty line.
    case complete(end: Int)
    case tooLong
    case failure(HTTPDecodeError)
  }

  @inline(__always)
  mutating func scan(_ input: RawSpan, base: Int, startLineLimit: Int, limit: Int) -> Outcome {
    var at = base + Int(scanned)
    while true {
      let bound = base + (hasStartLine ? limit : min(limit, startLineLimit))
      let end = min(input.byteCount, bound)
      at = input.firstControl(from: at, to: end)
      guard at < end else {
        scanned = UInt32(end - base)
        return end == bound ? .tooLong : .needMore
      }
      switch input.byte(at: at) {
      case .carriageReturn:
        if at + 1 >= bound { return .tooLong }
        guard at + 1 < input.byteCount else {
          scanned = UInt32(at - base)
          return .needMore
        }
        guard input.byte(at: at + 1) == .lineFeed else { return .failure(.bareCarriageReturn) }
        // A line feed occurs only at the end of a line, so one directly before this line break means that the line is
        // empty.
        if hasStartLine && input.byte(at: at - 1) == .lineFeed { return .complete(end: at + 2) }
        hasStartLine = true
        at += 2
      case .tab: at += 1
      case .lineFeed: return .failure(.bareLineFeed)
      default: return .failure(.controlCharacter)
      }
    }
  }
}
