// modules: Edge Replica Wire
// with: Tests/fuzz/requests/FuzzedNode.swift Tests/fuzz/requests/Script.swift Tests/fuzz/requests/Examples.swift
// max_len: 4096
import Core

// An input is a script: a sequence of requests in all protocols, with pauses and restarts. It runs on a real edge with real shards. Nothing may
// trap, everything must fit between nodes, and all shards must open again.

@_cdecl("LLVMFuzzerInitialize")
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  plant { examples.map { Array($0.utf8) } }
  return 0
}

@_cdecl("LLVMFuzzerTestOneInput")
public func test(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
  Script().run(copied(start, count))
  return 0
}

@_silgen_name("LLVMFuzzerMutate")
private func mutateBytes(_ start: UnsafeMutablePointer<UInt8>, _ count: Int, _ capacity: Int) -> Int

/// Changed bytes rarely make a valid request, so most mutations change numbers and whole lines.
@_cdecl("LLVMFuzzerCustomMutator")
public func mutate(_ start: UnsafeMutablePointer<UInt8>, _ count: Int, _ capacity: Int, _ seed: UInt32) -> Int {
  var random = SeededGenerator(seed: UInt64(seed))
  var lines = copied(start, count).split(separator: 10).map(Array.init)
  guard !lines.isEmpty, random.below(5) > 0 else { return mutateBytes(start, count, capacity) }
  let index = random.below(lines.count)
  let example = examples[random.below(examples.count)].utf8.split(separator: 10).map { Array($0) }
  switch random.below(10) {
  case 0: lines.remove(at: index)
  case 1: lines.insert(lines[random.below(lines.count)], at: index)
  case 2: lines.insert(contentsOf: example, at: index + random.below(2))
  case 3, 4: lines.insert(example[random.below(example.count)], at: index + random.below(2))
  default: replaceNumber(in: &lines[index], &random)
  }
  let script = Array(lines.joined(separator: [10]).prefix(capacity))
  start.update(from: script, count: script.count)
  return script.count
}

/// Chooses a small number, or one near a power of two or ten, or near the largest of a type.
private func replaceNumber(in line: inout [UInt8], _ random: inout SeededGenerator) {
  let starts = line.indices.filter { line[$0].isDigit && ($0 == 0 || !line[$0 - 1].isDigit) }
  guard !starts.isEmpty else { return }
  let first = starts[random.below(starts.count)]
  let end = line[first...].firstIndex { !$0.isDigit } ?? line.count
  let near: UInt64 =
    switch random.below(5) {
    case 0: UInt64(random.below(8))
    case 1: UInt64(random.below(1100))
    case 2: 1 << UInt64(random.below(17))
    case 3: (0..<random.below(20)).reduce(1) { number, _ in number * 10 }
    default: [1 << 31, 1 << 32, 1 << 53, 1 << 63, .max][random.below(5)]
    }
  line.replaceSubrange(first..<end, with: String(near &+ UInt64(random.below(3)) &- 1).utf8)
}
