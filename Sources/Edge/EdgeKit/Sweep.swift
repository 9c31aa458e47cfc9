public import Core

/// Divides a visit of all clients into steps. Thousands of clients take many milliseconds, and messages must not wait
/// for so long.
public struct Sweep {
  /// The number of clients in a step, unless that would need more than `maximumSteps`.
  public static let stepSize = 64
  public static let maximumSteps = 256
  public static let pause = TimeSpan.milliseconds(1)

  private var remaining: Range<Int>
  private let slotsPerStep: Int

  /// `used` of the slots have a client. The others cost almost nothing.
  public init(_ slots: Range<Int> = 0..<0, used: Int = 0) {
    let steps = min(max(1, (used + Self.stepSize - 1) / Self.stepSize), Self.maximumSteps)
    remaining = slots
    slotsPerStep = (slots.count + steps - 1) / steps
  }

  public var isFinished: Bool { remaining.isEmpty }

  public mutating func removeStep() -> Range<Int> { remove(slotsPerStep) }
  public mutating func removeAll() -> Range<Int> { remove(remaining.count) }

  private mutating func remove(_ count: Int) -> Range<Int> {
    defer { remaining = remaining.dropFirst(count) }
    return remaining.prefix(count)
  }
}
