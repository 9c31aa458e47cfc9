internal import Core

/// A file or a directory of a `SimulatedDisk`.
protocol DiskEntry: AnyObject {
  var size: Int { get }
  func size(without counted: inout Set<ObjectIdentifier>) -> Int
  func copy() -> Self
  /// About `share` percent of what was not synced remain.
  func losePower(keeping share: Int, _ random: inout SeededGenerator)
}

final class DiskFolder: DiskEntry {
  private(set) var entries: [String: any DiskEntry] = [:]
  /// The entries before each change since the last sync. A power cut returns to any of them, or keeps the newest.
  private var earlier: [[String: any DiskEntry]] = []

  var sorted: [(key: String, value: any DiskEntry)] { entries.sorted { $0.key < $1.key } }
  var files: [(name: String, file: DiskContent)] {
    sorted.compactMap { name, entry in (entry as? DiskContent).map { (name, $0) } }
  }
  /// The files in this folder and in all folders within it.
  var allFiles: [(path: String, folder: DiskFolder, name: String)] {
    sorted.flatMap { name, entry in
      (entry as? DiskFolder)?.allFiles.map { ("\(name)/\($0.path)", $0.folder, $0.name) } ?? [(name, self, name)]
    }
  }
  var size: Int {
    var counted: Set<ObjectIdentifier> = []
    return size(without: &counted)
  }

  /// A file with several names takes its space once.
  func size(without counted: inout Set<ObjectIdentifier>) -> Int {
    entries.values.reduce(0) { $0 + $1.size(without: &counted) }
  }

  func change(_ body: (inout [String: any DiskEntry]) -> Void) {
    earlier.append(entries)
    body(&entries)
  }

  func sync() { earlier.removeAll() }

  func copy() -> DiskFolder {
    let copy = DiskFolder()
    copy.entries = entries.mapValues { $0.copy() }
    return copy
  }

  func losePower(keeping share: Int, _ random: inout SeededGenerator) {
    if !earlier.isEmpty, random.below(100) >= share { entries = earlier[share == 0 ? 0 : random.below(earlier.count)] }
    sync()
    for (_, entry) in sorted { entry.losePower(keeping: share, &random) }
  }
}

/// The content of a file, in the page cache and on the disk.
final class DiskContent: DiskEntry {
  private typealias Sector = (number: Int, old: [UInt8])

  private(set) var size = 0
  /// The generation of the disk in which the file was locked.
  var lockedIn: Int?
  var wasLinked = false
  /// The page cache, up to the last byte that was written. The rest of the file is zero.
  private var bytes: [UInt8] = []
  private var syncedSize = 0
  /// Sectors that were written since the last sync, with their content on the disk.
  private var dirty: [Sector] = []
  /// The same for sectors whose sync failed. A later sync does not make them durable, unless they are written again.
  private var unsyncable: [Sector] = []

  /// Without the zeroes at the end.
  var writtenBytes: ArraySlice<UInt8> { bytes[..<min(size, (bytes.lastIndex { $0 != 0 } ?? -1) + 1)] }
  var content: Bytes { Bytes(Array(bytes.prefix(size))) }

  func hasSameContent(as other: DiskContent) -> Bool { size == other.size && writtenBytes == other.writtenBytes }

  func size(without counted: inout Set<ObjectIdentifier>) -> Int {
    !wasLinked || counted.insert(ObjectIdentifier(self)).inserted ? size : 0
  }

  func read(at position: Int, count: Int, into start: UnsafeMutableRawPointer) -> Int {
    let length = max(0, min(count, size - position))
    let target = UnsafeMutableRawBufferPointer(start: start, count: length)
    target.initializeMemory(as: UInt8.self, repeating: 0)
    if position < bytes.count {
      bytes.withUnsafeBytes {
        target.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[position...].prefix(length)))
      }
    }
    return length
  }

  func write(_ new: UnsafeRawBufferPointer, at position: Int) {
    guard !new.isEmpty else { return }
    let end = position + new.count
    let sector = SimulatedDisk.sector
    let sectors = position / sector...(end - 1) / sector
    bytes.append(contentsOf: repeatElement(0, count: max(0, (sectors.upperBound + 1) * sector - bytes.count)))
    let known = dirty.count
    for number in sectors where !dirty[..<known].contains(where: { $0.number == number }) {
      let failed = unsyncable.firstIndex { $0.number == number }
      dirty.append(
        failed.map { unsyncable.remove(at: $0) } ?? (number, Array(bytes[number * sector..<(number + 1) * sector])))
    }
    bytes.withUnsafeMutableBytes { UnsafeMutableRawBufferPointer(rebasing: $0[position..<end]).copyMemory(from: new) }
    size = max(size, end)
  }

  /// What is cut off is gone at once. Growth is durable after a sync.
  func resize(to length: Int) {
    bytes.removeLast(max(0, bytes.count - length))
    size = length
    syncedSize = min(syncedSize, length)
  }

  func sync() {
    dirty.removeAll()
    syncedSize = size
  }

  func failSync() { unsyncable += exchange(&dirty, with: []) }

  /// As in Linux, the sectors of a failed sync count as clean. So they are dropped, and the disk's content is back.
  func dropCache() {
    for (number, old) in exchange(&unsyncable, with: []) { restore(number, to: old) }
  }

  private func restore(_ sector: Int, to old: [UInt8]) {
    let start = sector * SimulatedDisk.sector
    for index in old.indices where start + index < bytes.count { bytes[start + index] = old[index] }
  }

  func copy() -> DiskContent {
    let copy = DiskContent()
    copy.size = size
    copy.syncedSize = size
    copy.bytes = bytes
    return copy
  }

  func losePower(keeping share: Int, _ random: inout SeededGenerator) {
    for (number, old) in dirty + exchange(&unsyncable, with: []) where random.below(100) >= share {
      restore(number, to: old)
    }
    resize(to: size > syncedSize && random.below(2) == 0 ? syncedSize : size)
    sync()
  }

  /// Flips one bit of the written data. Returns false if there is none.
  func flipBit(_ random: inout SeededGenerator, ofLast count: Int = .max) -> Bool {
    guard let last = bytes.lastIndex(where: { $0 != 0 }) else { return false }
    bytes[last - random.below(min(last + 1, count))] ^= UInt8(1 << random.below(8))
    return true
  }
}
