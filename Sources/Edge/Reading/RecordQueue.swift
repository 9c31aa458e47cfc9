internal import Core

/// The records of a page or of some pushes that a merge has not passed. They are not copied.
struct RecordQueue {
  private let pieces: [Bytes]
  /// The piece that contains `first`, and the number of bytes before it there.
  private var piece = 0
  private var position = 0
  /// Its memory belongs to the queue.
  private(set) var first: RecordView?

  /// Each piece contains complete records.
  init(_ pieces: [Bytes]) {
    self.pieces = pieces
    findFirst()
  }

  var rest: [Bytes] {
    first == nil ? [] : [pieces[piece].slice(position..<pieces[piece].count)] + pieces[(piece + 1)...]
  }

  /// The records that were removed.
  var passed: [Bytes] { Array(pieces[..<piece]) + (position > 0 ? [pieces[piece].slice(0..<position)] : []) }

  mutating func removeFirst() {
    position += first?.length ?? 0
    findFirst()
  }

  private mutating func findFirst() {
    while piece < pieces.count, position >= pieces[piece].count {
      position = 0
      piece += 1
    }
    first = piece < pieces.count ? RecordView(trusting: pieces[piece].readPointer + position) : nil
  }
}
