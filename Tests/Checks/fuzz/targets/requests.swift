// with: Tests/Checks/fuzz/requests/FuzzedNode.swift Tests/Checks/fuzz/requests/Script.swift Tests/Checks/fuzz/requests/Examples.swift
// max_len: 4096
import Core

// An input is a script: a sequence of requests in all protocols, with pauses and restarts. It runs on a real edge with
// real shards. Nothing may trap, everything must fit between nodes, and all shards must open again.

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant { examples.map { Array($0.utf8) } }
  return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  let script = Script()
  script.run(copied(start, count))
  // -1 keeps the input out of the corpus. Otherwise most time would go into variants of the largest ones.
  return script.isLarge ? -1 : 0
}

@_silgen_name("LLVMFuzzerMutate")
private func mutateBytes(_ start: UnsafeMutablePointer<UInt8>, _ count: Int, _ capacity: Int) -> Int

/// Changed bytes rarely make a valid request, so most mutations change numbers and whole lines.
@_cdecl("LLVMFuzzerCustomMutator")
public func mutate(_ start: UnsafeMutablePointer<UInt8>, _ count: Int, _ capacity: Int, _ seed: UInt32) -> Int {
  var random = SeededGenerator(seed: UInt64(seed))
  var lines = copied(start, count).split(separator: 10).map(Array.init)
  guard !lines.isEmpty, random.below(10) > 0 else { return mutateBytes(start, count, capacity) }
  func example() -> [[UInt8]] { examples[random.below(examples.count)].utf8.split(separator: 10).map { Array($0) } }
  // Limits show no new coverage until they are crossed, so half of the inputs start again from an example, with several
  // changes at once.
  let startsAgain = random.below(2) == 0
  if startsAgain { lines = (random.below(3) == 0 ? [Array("cluster".utf8)] : []) + example() }
  for _ in 0..<(startsAgain ? 1 + random.below(5) : 1) where !lines.isEmpty {
    let (index, other) = (random.below(lines.count), example())
    switch random.below(10) {
    case 0: lines.remove(at: index)
    case 1: lines.insert(lines[random.below(lines.count)], at: index)
    case 2: lines.insert(contentsOf: other, at: index + random.below(2))
    case 3: lines.insert(other[random.below(other.count)], at: index + random.below(2))
    default: replaceNumber(in: &lines[index], &random)
    }
  }
  let script = Array(lines.joined(separator: [10]).prefix(capacity))
  start.update(from: script, count: script.count)
  return script.count
}

/// Chooses a small number, or one near a usual limit or the largest number of a type.
private func replaceNumber(in line: inout [UInt8], _ random: inout SeededGenerator) {
  // The digits of names such as `v1` and `h2` stay.
  let before = Array(" =:<,.~_\"".utf8) + (line.starts(with: "mqtt".utf8) ? Array("bsl".utf8) : [])
  let starts = line.indices.dropFirst().filter { line[$0].isDigit && before.contains(line[$0 - 1]) }
  guard !starts.isEmpty else { return }
  let first = starts[random.below(starts.count)]
  let end = line[first...].firstIndex { !$0.isDigit } ?? line.count
  let near: UInt64 =
    switch random.below(5) {
    case 0: UInt64(random.below(8))
    case 1: [128, 256, 1000, 1000, 1024, 1024, 10_000, 65_536][random.below(8)]
    case 2: UInt64(random.below(1100))
    case 3: (0..<random.below(20)).reduce(1) { number, _ in number * 10 }
    default: [1 << 31, 1 << 32, 1 << 53, 1 << 63, .max][random.below(5)]
    }
  line.replaceSubrange(first..<end, with: String(near &+ UInt64(random.below(3)) &- 1).utf8)
}
