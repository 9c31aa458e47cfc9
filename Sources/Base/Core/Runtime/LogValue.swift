/// The typed value of a field in a log line.
public enum LogValue: Sendable, Hashable {
  case text(String)
  case number(Int)
  case decimal(Double)
  case flag(Bool)
  /// Written in seconds.
  case span(TimeSpan)
}

extension LogValue: ExpressibleByStringInterpolation, ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral,
  ExpressibleByBooleanLiteral
{
  public init(stringLiteral value: String) { self = .text(value) }
  public init(integerLiteral value: Int) { self = .number(value) }
  public init(floatLiteral value: Double) { self = .decimal(value) }
  public init(booleanLiteral value: Bool) { self = .flag(value) }
  public init(_ value: some CustomStringConvertible) { self = .text(value.description) }
}
