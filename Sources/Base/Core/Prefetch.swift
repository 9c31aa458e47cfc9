internal import CPrefetch

/// Loads memory into the processor's cache before it is needed. This never changes a result.
///
/// A lookup in a large table waits for memory three times, and each address depends on the previous one. If all messages of a batch take the first
/// step before any takes the second, they wait at the same time.
public enum Prefetch {
  public enum Step: CaseIterable, Sendable {
    case slot, entry, key

    public static let allCases: [Step] = [.slot, .entry, .key]
  }

  /// Smaller tables are usually in the cache.
  @inlinable public static var minimumEntries: Int { 128 }

  public static func memory(at address: UnsafeRawPointer?, bytes: Int = 1) { tidings_prefetch(address, bytes) }

  /// Loads the start of an object, or of an array, without touching its reference count.
  @inlinable public static func target<Reference>(of reference: inout Reference, bytes: Int) {
    guard let start = withUnsafeBytes(of: &reference, { $0.load(as: UnsafeRawPointer?.self) }) else { return }
    memory(at: start, bytes: bytes)
  }

  /// Call this for each of many small parts that follow each other, if another processor has written them. It loads those that come a little later.
  @inlinable @inline(__always) public static func following(_ part: UnsafeRawBufferPointer) {
    let (distance, longestPart) = (2048, 512)
    memory(at: part.baseAddress?.advanced(by: distance), bytes: min(part.count, longestPart))
  }

  /// The keys of a batch.
  public struct Keys {
    /// Further keys are left out, because they would displace the first ones from the cache.
    @inlinable static var maximumCount: Int { 512 }
    public var hashes: [UInt64] = []

    public init() {}

    @inlinable public mutating func add(topicsOf entries: UnsafeRawBufferPointer) {
      for record in RecordSequence(trusting: entries) where record.kind == .record {
        guard hashes.count < Self.maximumCount else { return }
        let hash = KeyedHash.of(record.topic)
        if hash != hashes.last { hashes.append(hash) }
      }
    }
  }
}

extension ByteKeyTable {
  /// Takes one step of the lookup of each key. The last step calls `found` with the values that probably belong to the keys.
  @inlinable @inline(__always) public func prefetch(_ step: Prefetch.Step, of wanted: Prefetch.Keys, found: (Value) -> Void = { _ in }) {
    guard !isEmpty else { return }
    let mask = slots.count - 1
    slots.withUnsafeBufferPointer { slots in
      entries.withUnsafeBufferPointer { entries in
        keys.withUnsafeBytes { keys in
          for hash in wanted.hashes {
            var index = Int(truncatingIfNeeded: hash) & mask
            if step == .slot {
              Prefetch.memory(at: slots.baseAddress?.advanced(by: index))
              continue
            }
            while !slots[index].isEmpty, slots[index].hash != hash & 0xFFFF_FFFF { index = (index + 1) & mask }
            guard !slots[index].isEmpty, let entry = entries.baseAddress?.advanced(by: slots[index].number - 1) else { continue }
            if step == .entry {
              Prefetch.memory(at: entry, bytes: MemoryLayout<Entry>.size)
            } else {
              Prefetch.memory(at: keys.baseAddress?.advanced(by: entry.pointee.start), bytes: Int(entry.pointee.length))
              found(entry.pointee.value)
            }
          }
        }
      }
    }
  }
}
