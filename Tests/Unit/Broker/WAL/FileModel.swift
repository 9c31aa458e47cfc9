import Core
import Journal

/// What a file may contain after a power cut: everything that was confirmed, and any part of the rest that the order of
/// the operations allows.
struct FileModel {
  enum Edit {
    case write(Int, [UInt8])
    /// Computes the new content from the old one; nil means that the file does not exist.
    case replace(@Sendable ([UInt8]?) -> [UInt8]?)
  }

  private(set) var confirmed: [UInt8]?
  /// `promise` is the batch whose result confirms that the edit is durable: the first one with a sync from there on.
  private var unconfirmed: [(edit: Edit, promise: JournalTicket?)] = []

  init(_ settled: [UInt8]?) { self.confirmed = settled }

  mutating func add(_ operation: DiskOperation, _ ticket: JournalTicket) {
    let edit: Edit
    switch operation {
    case .write(_, let position, let bytes): edit = .write(position, bytes.array)
    case .sync: return promise(ticket)
    // Reserved space reads as zeroes, and so does space beyond the end of the file.
    case .reserve: return
    case .create(_, let reserve): edit = .replace { _ in [UInt8](repeating: 0, count: reserve) }
    case .truncate(_, let length), .release(_, let length): edit = .replace { $0.map { Array($0.prefix(length)) } }
    case .delete: edit = .replace { _ in nil }
    case .replace(_, let header, let body):
      let all = header.array + body.array
      edit = .replace { _ in all }
    }
    unconfirmed.append((edit, nil))
    if case .replace = edit { promise(ticket) }
  }

  private mutating func promise(_ ticket: JournalTicket) {
    for number in unconfirmed.indices where unconfirmed[number].promise == nil { unconfirmed[number].promise = ticket }
  }

  mutating func confirm(upTo ticket: JournalTicket) {
    while let promise = unconfirmed.first?.promise, promise <= ticket {
      confirmed = Self.apply(unconfirmed.removeFirst().edit, to: confirmed)
    }
  }

  func allows(_ found: [UInt8]?) -> Bool {
    var base = confirmed
    var number = 0
    while true {
      var optional: [(Int, [UInt8])] = []
      while number < unconfirmed.count, case .write(let position, let bytes) = unconfirmed[number].edit {
        optional.append((position, bytes))
        number += 1
      }
      if Self.canResult(found, from: base, optional) { return true }
      guard number < unconfirmed.count else { return false }
      // A file is only replaced when everything before is durable.
      for (position, bytes) in optional { base = Self.apply(.write(position, bytes), to: base) }
      base = Self.apply(unconfirmed[number].edit, to: base)
      number += 1
    }
  }

  /// Describes the expected content for a failure message.
  func describe(_ found: [UInt8]?) -> String {
    let settledCount = confirmed?.count ?? -1
    let first = zip(found ?? [], confirmed ?? []).enumerated().first { $0.element.0 != $0.element.1 }?.offset
    return
      "found \(found?.count ?? -1) bytes, settled \(settledCount), differing from byte \(first ?? -1); unanswered: "
      + unconfirmed.map { entry in
        if case .write(let position, let bytes) = entry.edit { "\(position)+\(bytes.count)" } else { "remake" }
      }.joined(separator: " ")
  }

  private static func canResult(_ found: [UInt8]?, from base: [UInt8]?, _ optional: [(Int, [UInt8])]) -> Bool {
    guard let found, let base else { return found == nil && base == nil }
    if found == base { return true }
    // Space that was reserved but never written may be missing. It reads as zeroes.
    for place in 0..<max(found.count, base.count) {
      let byte = place < found.count ? found[place] : 0
      if byte == (place < base.count ? base[place] : 0) { continue }
      guard optional.contains(where: { $0 <= place && place < $0 + $1.count && $1[place - $0] == byte }) else {
        return false
      }
    }
    return true
  }

  private static func apply(_ edit: Edit, to bytes: [UInt8]?) -> [UInt8]? {
    switch edit {
    case .replace(let make): return make(bytes)
    case .write(let position, let new):
      guard var bytes else { return nil }
      let end = position + new.count
      if bytes.count < end { bytes += [UInt8](repeating: 0, count: end - bytes.count) }
      bytes.replaceSubrange(position..<end, with: new)
      return bytes
    }
  }
}
