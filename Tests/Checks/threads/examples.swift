// Small programs that test the sanitizer and runtime.c. It must report those whose names begin with "racy", and no
// others. Without an argument, this lists the names.

import Glibc
import Synchronization

final class Shared: @unchecked Sendable {
  static let table = Array(0..<100)
  let guarded = Mutex([[Int]]())
  let bytes = UnsafeMutableRawPointer.allocate(byteCount: 100, alignment: 8)
  var unguarded = 0
}

let shared = Shared()
let hasRun = Atomic(false)

@inline(never) @_optimize(none) func use<Value>(_ value: Value) {}

/// Runs `first` on another thread, and then `second` on this one. A relaxed flag does not order them for the sanitizer.
func run(_ first: @escaping @convention(c) () -> Void, then second: () -> Void) {
  var thread = pthread_t()
  pthread_create(
    &thread, nil,
    { first in
      unsafeBitCast(first, to: (@convention(c) () -> Void).self)()
      hasRun.store(true, ordering: .relaxed)
      return nil
    }, unsafeBitCast(first, to: UnsafeMutableRawPointer.self))
  while !hasRun.load(ordering: .relaxed) { usleep(1000) }
  second()
  pthread_join(thread, nil)
}

/// Another thread reads a copy of the array and releases it, before `body` gets the array.
func afterReader(_ body: (inout [Int]) -> Void) {
  var numbers = Array(0..<100)
  shared.guarded.withLock { $0 = [numbers] }
  run({ precondition(shared.guarded.withLock { exchange(&$0, with: []) }[0][3] == 3) }, then: { body(&numbers) })
  use(numbers)
}

func readTable() { precondition(Shared.table[3] == 3) }
func copyTable() { shared.bytes.copyMemory(from: Shared.table, byteCount: Shared.table.count) }

func changeBetweenReleases() {
  use([shared])
  shared.unguarded += 1
  use([shared])
}

func changeWhileOtherWaits() {
  let futex = withUnsafePointer(to: shared.guarded) { UnsafeRawPointer($0).assumingMemoryBound(to: Atomic<Int32>.self) }
  shared.guarded.withLock {
    hasRun.store(true, ordering: .relaxed)
    // A Mutex begins with its futex, in which the kernel sets the highest bit when a thread waits.
    while futex.pointee.load(ordering: .relaxed) >= 0 { usleep(1000) }
    $0.append([])
  }
}

let examples: [String: () -> Void] = [
  "contended-lock": { run(changeWhileOtherWaits) { shared.guarded.withLock { $0.append([]) } } },
  "last-release": { afterReader { $0 = [] } },
  "copy-on-write": { afterReader { $0[3] = 0 } },
  "global": { run(readTable, then: readTable) },
  "racy-property": { run(changeBetweenReleases, then: changeBetweenReleases) },
  "racy-memcpy": { run(copyTable, then: copyTable) },
  "racy-pointer": { afterReader { $0.withUnsafeBufferPointer { UnsafeMutableBufferPointer(mutating: $0)[3] = 0 } } },
]

if let name = CommandLine.arguments.dropFirst().first {
  examples[name]!()
} else {
  for name in examples.keys.sorted() { print(name) }
}
