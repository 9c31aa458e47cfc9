internal import Glibc

/// The short run of Tests/run sets `TIDINGS_SEEDS=few`.
private let runsFewSeeds = getenv("TIDINGS_SEEDS").map { String(cString: $0) } == "few"

/// Returns all these seeds, or in the short run the first tenth of them. Most mistakes already show with those.
public func seedsToRun<Seed: FixedWidthInteger>(_ all: ClosedRange<Seed>) -> ClosedRange<Seed> {
  guard runsFewSeeds else { return all }
  return all.lowerBound...(all.lowerBound + (all.upperBound - all.lowerBound) / 10)
}

/// Returns all these seeds, or in the short run the first.
public func seedsToRun(_ all: [UInt64]) -> [UInt64] { runsFewSeeds ? Array(all.prefix(1)) : all }
