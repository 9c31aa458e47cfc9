/// How much the shards of an event loop may still work for readers in this turn. Publishes and consensus need no
/// allowance.
///
/// It is counted in the steps of `FilterSet`, because a replica has no clock. A read that begins is never stopped for
/// it, but reads work in parts of a bounded size.
public final class ReadAllowance {
  private let stepsPerTurn: Int
  private(set) var steps: Int

  public init(stepsPerTurn: Int) {
    self.stepsPerTurn = stepsPerTurn
    steps = stepsPerTurn
  }

  public var isUsedUp: Bool { steps <= 0 }
  public func renew() { steps = stepsPerTurn }
  func use(_ count: Int) { steps -= count }
}
