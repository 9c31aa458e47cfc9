internal import Glibc

/// `Tests/run all` and `Tests/search` set this to `all`, and other runs of `Tests/run` to `few`. With plain
/// `swift test`, it is not set.
private let chosenSeeds = getenv("TIDINGS_SEEDS").map { String(cString: $0) }

/// False with plain `swift test`. That does not optimise, so it skips the tests that would take minutes. It also runs
/// all tests side by side in one process, so it skips those that start a child process.
public let isStartedByTestsRun = chosenSeeds != nil

/// Returns all these seeds in the full run, and otherwise the first tenth of them. Most mistakes already show with
/// those.
public func seedsToRun<Seed: FixedWidthInteger>(_ all: ClosedRange<Seed>) -> ClosedRange<Seed> {
  guard chosenSeeds != "all" else { return all }
  return all.lowerBound...(all.lowerBound + (all.upperBound - all.lowerBound) / 10)
}

/// Returns all these seeds in the full run, and otherwise the first.
public func seedsToRun(_ all: [UInt64]) -> [UInt64] { chosenSeeds == "all" ? all : Array(all.prefix(1)) }
