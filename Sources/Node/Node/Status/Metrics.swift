public import Core

/// A metric's name, type and help text on `/metrics`.
public struct Metric: Sendable, Hashable {
  public enum Kind: String, Sendable {
    case counter
    case gauge
    case histogram
  }

  public let name: String
  public let kind: Kind
  public let help: String

  private init(_ name: String, _ kind: Kind, _ help: String) {
    precondition(Metric.isValidName(name), "'\(name)' is not a valid metric name")
    self.name = name
    self.kind = kind
    self.help = help
  }

  /// A counter only increases. Its name ends with the base unit and `_total`, such as `_bytes_total`.
  public static func counter(_ name: String, _ help: String) -> Metric {
    precondition(name.hasSuffix("_total"), "a counter's name ends with _total")
    return Metric(name, .counter, help)
  }

  public static func gauge(_ name: String, _ help: String) -> Metric {
    precondition(!name.hasSuffix("_total"), "only a counter's name ends with _total")
    return Metric(name, .gauge, help)
  }

  /// A histogram's name ends with the base unit: `_seconds` or `_bytes`.
  public static func histogram(_ name: String, _ help: String) -> Metric { Metric(name, .histogram, help) }

  static func isValidName(_ text: String) -> Bool {
    guard let first = text.utf8.first, !first.isDigit else { return false }
    return text.utf8.allSatisfy { byte in
      switch byte {
      case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
        UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "_"):
        true
      default: false
      }
    }
  }
}

/// Writes metrics in Prometheus' text format, version 0.0.4.
///
/// The format requires all samples of one metric in a row. So values that each event loop records are merged or summed
/// first.
public struct MetricsWriter: ~Copyable {
  public static let contentType = "text/plain; version=0.0.4; charset=utf-8"

  public typealias Labels = KeyValuePairs<String, String>

  private var buffer: ByteBuffer
  private var current: Metric?
  private var written: Set<String> = []

  public init(capacity: Int = 16 << 10) { buffer = ByteBuffer(capacity: capacity) }

  public mutating func write(_ metric: Metric, _ value: Int, _ labels: Labels = [:]) {
    precondition(metric.kind != .histogram, "a histogram is written from a histogram")
    begin(metric)
    sample(metric.name, "", labels, bound: nil)
    buffer.append(decimal: value)
    buffer.append(UInt8(ascii: "\n"))
  }

  public mutating func write(_ metric: Metric, _ value: Double, _ labels: Labels = [:]) {
    precondition(metric.kind != .histogram, "a histogram is written from a histogram")
    begin(metric)
    sample(metric.name, "", labels, bound: nil)
    append(value)
    buffer.append(UInt8(ascii: "\n"))
  }

  /// Writes a histogram that counts by fixed bounds in milliseconds. The output is in seconds.
  mutating func write(
    _ metric: Metric, millisecondBounds: [Int64], counts: [UInt64], sum: Double, _ labels: Labels = [:]
  ) {
    precondition(metric.kind == .histogram, "'\(metric.name)' is not a histogram")
    begin(metric)
    var total: UInt64 = 0
    for (index, count) in counts.enumerated() {
      total += count
      sample(
        metric.name, "_bucket", labels,
        bound: index < millisecondBounds.count ? Double(millisecondBounds[index]) / 1000 : .infinity)
      buffer.append(decimal: total)
      buffer.append(UInt8(ascii: "\n"))
    }
    sample(metric.name, "_sum", labels, bound: nil)
    append(sum)
    buffer.append(UInt8(ascii: "\n"))
    sample(metric.name, "_count", labels, bound: nil)
    buffer.append(decimal: total)
    buffer.append(UInt8(ascii: "\n"))
  }

  /// The complete text.
  public consuming func finish() -> Bytes { buffer.freeze() }

  private mutating func begin(_ metric: Metric) {
    guard current != metric else { return }
    precondition(written.insert(metric.name).inserted, "the samples of '\(metric.name)' are not written in a row")
    current = metric
    buffer.append("# HELP ")
    buffer.append(text: metric.name)
    buffer.append(UInt8(ascii: " "))
    append(escaping: metric.help, quotes: false)
    buffer.append("\n# TYPE ")
    buffer.append(text: metric.name)
    buffer.append(UInt8(ascii: " "))
    buffer.append(text: metric.kind.rawValue)
    buffer.append(UInt8(ascii: "\n"))
  }

  private mutating func sample(_ name: String, _ suffix: StaticString, _ labels: Labels, bound: Double?) {
    buffer.append(text: name)
    buffer.append(suffix)
    if !labels.isEmpty || bound != nil {
      var separator = UInt8(ascii: "{")
      for (name, value) in labels {
        precondition(Metric.isValidName(name) && name != "le", "'\(name)' is not a valid label name")
        buffer.append(separator)
        buffer.append(text: name)
        buffer.append("=\"")
        append(escaping: value, quotes: true)
        buffer.append(UInt8(ascii: "\""))
        separator = UInt8(ascii: ",")
      }
      if let bound {
        buffer.append(separator)
        buffer.append("le=\"")
        append(bound)
        buffer.append(UInt8(ascii: "\""))
      }
      buffer.append(UInt8(ascii: "}"))
    }
    buffer.append(UInt8(ascii: " "))
  }

  private mutating func append(_ value: Double) {
    if value == .infinity {
      buffer.append("+Inf")
    } else if value == -.infinity {
      buffer.append("-Inf")
    } else if value.isNaN {
      buffer.append("NaN")
    } else if let whole = Int(exactly: value), whole.magnitude < 1 << 53 {
      buffer.append(decimal: whole)
    } else {
      buffer.append(text: "\(value)")
    }
  }

  private mutating func append(escaping text: String, quotes: Bool) {
    for byte in text.utf8 {
      switch byte {
      case UInt8(ascii: "\\"): buffer.append("\\\\")
      case UInt8(ascii: "\n"): buffer.append("\\n")
      case UInt8(ascii: "\"") where quotes: buffer.append("\\\"")
      default: buffer.append(byte)
      }
    }
  }
}
