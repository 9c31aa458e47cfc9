public import Core
internal import FoundationEssentials

/// One file of Tests/Unit/Formats/Samples; the README there explains them. A line has the name of a format, bytes in
/// hexadecimal, and the fields that they mean.
public struct FormatSamples {
  /// Decodes bytes, and encodes the value again.
  public typealias RoundTrip = (Bytes) throws -> (value: Any, bytes: Bytes)

  private struct Sample {
    let bytes: Bytes
    var fields: [String] = []
  }

  public struct MismatchError: Error, CustomStringConvertible {
    public let description: String
  }

  /// Marks a sample with a part that an older release writes, and this one skips.
  private static let onlyRead = "only-read"

  /// Only a release adds samples, because a format can change until then.
  private static var addsSamples: Bool { ProcessInfo.processInfo.environment["TIDINGS_ADD_SAMPLES"] != nil }

  private let path: String
  private let text: String
  private var unchecked: [String: [Sample]] = [:]
  private var missing: [(name: String, sample: Sample)] = []
  private var problems: [String] = []

  public init(_ file: String) throws {
    let folder = URL(filePath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
    path = folder.appending(path: "Formats/Samples/\(file).txt").path
    text = FileManager.default.fileExists(atPath: path) ? try String(contentsOfFile: path, encoding: .utf8) : ""
    for line in text.split(separator: "\n") {
      let words = line.split(separator: " ").map(String.init)
      guard words.count >= 2 else { throw MismatchError(description: "\(path) has a line without bytes: \(line)") }
      unchecked[words[0], default: []].append(Sample(bytes: Bytes(sample: words[1]), fields: Array(words[2...])))
    }
  }

  /// For a fixed value whose fields all differ: it must have the bytes that were kept.
  public mutating func check(_ name: String, _ bytes: Bytes) {
    guard let kept = unchecked.removeValue(forKey: name) else { return missing.append((name, Sample(bytes: bytes))) }
    if kept.contains(where: { $0.bytes != bytes }) { problems.append("\(name) has changed to \(bytes.sample)") }
  }

  /// For generated values, which may change: the kept bytes must still mean the same. New samples come from the examples.
  public mutating func check(_ name: String, examples: @autoclosure () throws -> [Bytes], _ roundTrip: RoundTrip) throws
  {
    let kept = unchecked.removeValue(forKey: name) ?? []
    for sample in kept {
      do {
        let found = try roundTrip(sample.bytes)
        // If two fields are swapped in both directions, only their names show it.
        let lost = Set(sample.fields).subtracting(SampleFields(of: found.value).all + [Self.onlyRead])
        if !lost.isEmpty { problems.append("\(name) \(sample.bytes.sample) no longer has \(lost.sorted())") }
        if found.bytes != sample.bytes, !sample.fields.contains(Self.onlyRead) {
          problems.append("\(name) \(sample.bytes.sample) is encoded differently")
        }
      } catch { problems.append("\(name) \(sample.bytes.sample) cannot be decoded: \(error)") }
    }
    guard Self.addsSamples else { return }
    let candidates = try examples().map { Sample(bytes: $0, fields: SampleFields(of: try roundTrip($0).value).all) }
    let covered = Set(kept.flatMap(\.fields).map(SampleFields.subject))
    guard kept.isEmpty || !covered.isSuperset(of: candidates.flatMap(\.fields).map(SampleFields.subject)) else {
      return
    }
    missing += Self.choose(from: candidates, beside: kept).map { (name, $0) }
  }

  /// Throws if something has changed. With `TIDINGS_ADD_SAMPLES`, it appends the samples that are missing.
  public func finish() throws {
    let problems = problems + unchecked.keys.sorted().map { "\($0) has samples, but no longer exists" }
    if problems.isEmpty, Self.addsSamples {
      let lines = missing.map { ([$0.name, $0.sample.bytes.sample] + $0.sample.fields).joined(separator: " ") + "\n" }
      return try (text + lines.joined()).write(toFile: path, atomically: true, encoding: .utf8)
    }
    guard !problems.isEmpty else { return }
    throw MismatchError(description: (["See the README beside \(path)."] + problems).joined(separator: "\n"))
  }

  /// A few samples that together show all that the candidates show.
  private static func choose(from candidates: [Sample], beside kept: [Sample]) -> [Sample] {
    let known = Set(kept.flatMap { SampleFields.evidence(in: $0.fields) })
    var news = candidates.map { SampleFields.evidence(in: $0.fields).subtracting(known) }
    var chosen: [Sample] = []
    while let best = news.indices.max(by: { news[$0].count < news[$1].count }), !news[best].isEmpty {
      chosen.append(candidates[best])
      news = news.map { $0.subtracting(news[best]) }
    }
    return chosen
  }
}

extension Bytes {
  public init(written write: (inout ByteBuffer) throws -> Void) rethrows {
    var buffer = ByteBuffer()
    try write(&buffer)
    self = buffer.freeze()
  }

  fileprivate init(sample: String) {
    let digits = sample.compactMap(\.hexDigitValue)
    self.init((0..<digits.count / 2).map { UInt8(digits[2 * $0] * 16 + digits[2 * $0 + 1]) })
  }

  var sample: String { "x" + array.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() }
}
