internal import Core
internal import Journal

/// Files with a page cache. A power cut can lose each sector that was not synced.
struct SimulatedFiles<Name: Hashable> {
  static var sector: Int { 512 }

  private struct File {
    var name: Name
    /// The content in the page cache.
    var content: [UInt8]
    /// The durable length.
    var syncedSize: Int
    /// Sectors that were written since the last sync, with their content on the disk.
    var dirty: [(sector: Int, old: [UInt8])] = []
    /// The same for sectors whose sync failed. A later sync does not make them durable, unless they are written again.
    var unsyncable: [(sector: Int, old: [UInt8])] = []
  }

  private var files: [File] = []

  var names: [Name] { files.map(\.name) }
  func size(of name: Name) -> Int? { index(of: name).map { files[$0].content.count } }
  private func index(of name: Name) -> Int? { files.firstIndex { $0.name == name } }

  /// Returns false if the file does not exist.
  func read(_ name: Name, at position: Int, count: Int, into buffer: inout ByteBuffer) -> Bool {
    guard let index = index(of: name) else { return false }
    let size = files[index].content.count
    guard position < size else { return true }
    files[index].content.withUnsafeBytes { all in
      buffer.append(UnsafeRawBufferPointer(rebasing: all[position..<min(size, position + count)]))
    }
    return true
  }

  // MARK: Changes that are durable immediately

  mutating func put(_ name: Name, _ content: [UInt8]) {
    let file = File(name: name, content: content, syncedSize: content.count)
    if let index = index(of: name) { files[index] = file } else { files.append(file) }
  }

  mutating func remove(_ name: Name) { files.removeAll { $0.name == name } }

  mutating func truncate(_ name: Name, to length: Int) {
    guard let index = index(of: name) else { return }
    let surplus = files[index].content.count - length
    if surplus > 0 { files[index].content.removeLast(surplus) }
    files[index].dirty.removeAll()
    files[index].unsyncable.removeAll()
    files[index].syncedSize = files[index].content.count
  }

  // MARK: Changes that are durable after a sync

  mutating func grow(_ name: Name, to length: Int) {
    guard let index = index(of: name) else { return }
    let missing = length - files[index].content.count
    if missing > 0 { files[index].content.append(contentsOf: repeatElement(0, count: missing)) }
  }

  mutating func write(_ name: Name, at position: Int, _ bytes: UnsafeRawBufferPointer) {
    guard let index = index(of: name), !bytes.isEmpty else { return }
    let end = position + bytes.count
    precondition(end <= files[index].content.count, "a write beyond the reserved space")
    for sector in position / Self.sector...(end - 1) / Self.sector {
      if let failed = files[index].unsyncable.firstIndex(where: { $0.sector == sector }) {
        files[index].dirty.append(files[index].unsyncable.remove(at: failed))
      }
      guard !files[index].dirty.contains(where: { $0.sector == sector }) else { continue }
      let start = sector * Self.sector
      files[index].dirty.append((sector, Array(files[index].content[start..<min(start + Self.sector, files[index].content.count)])))
    }
    files[index].content.withUnsafeMutableBytes { UnsafeMutableRawBufferPointer(rebasing: $0[position..<end]).copyMemory(from: bytes) }
  }

  mutating func sync(_ name: Name) {
    guard let index = index(of: name) else { return }
    files[index].dirty.removeAll(keepingCapacity: true)
    files[index].syncedSize = files[index].content.count
  }

  mutating func failSync(_ name: Name) {
    guard let index = index(of: name) else { return }
    files[index].unsyncable += files[index].dirty
    files[index].dirty.removeAll()
  }

  /// Simulates a power cut. Each sector that was not synced has its new or its old content afterwards. About `share` percent have the new
  /// one.
  mutating func losePower(keeping share: Int, _ random: inout SeededGenerator) {
    for index in files.indices {
      for (sector, old) in files[index].dirty + files[index].unsyncable where random.below(100) >= share {
        let start = sector * Self.sector
        for byte in 0..<old.count where start + byte < files[index].content.count { files[index].content[start + byte] = old[byte] }
      }
      files[index].dirty.removeAll()
      files[index].unsyncable.removeAll()
      let surplus = files[index].content.count - files[index].syncedSize
      if surplus > 0, random.below(2) == 0 { files[index].content.removeLast(surplus) }
      files[index].syncedSize = files[index].content.count
    }
  }

  // MARK: Other releases

  // MARK: Damage

  /// Flips one bit of the written data. Returns false if there is none.
  mutating func flipBit(_ random: inout SeededGenerator, ofLast bytes: Int = .max, in isWanted: (Name) -> Bool) -> Bool {
    let candidates = files.indices.filter { isWanted(files[$0].name) && files[$0].content.contains { $0 != 0 } }
    guard !candidates.isEmpty else { return false }
    let index = candidates[random.below(candidates.count)]
    guard let last = files[index].content.lastIndex(where: { $0 != 0 }) else { return false }
    files[index].content[last - random.below(min(last + 1, bytes))] ^= UInt8(1 << random.below(8))
    return true
  }

  mutating func deleteOne(_ random: inout SeededGenerator, _ isWanted: (Name) -> Bool) -> Bool {
    let candidates = files.indices.filter { isWanted(files[$0].name) }
    guard !candidates.isEmpty else { return false }
    files.remove(at: candidates[random.below(candidates.count)])
    return true
  }

  mutating func truncateOne(_ random: inout SeededGenerator, _ isWanted: (Name) -> Bool) -> Bool {
    let candidates = files.indices.filter { isWanted(files[$0].name) && files[$0].content.count > 1 }
    guard !candidates.isEmpty else { return false }
    let index = candidates[random.below(candidates.count)]
    truncate(files[index].name, to: files[index].content.count - 1 - random.below(files[index].content.count - 1))
    return true
  }
}
