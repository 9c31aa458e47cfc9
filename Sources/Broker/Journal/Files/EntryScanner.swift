internal import Core

/// Reads the entries of one file one after another, through a buffer. It is used to open and to replay a journal.
struct EntryScanner: ~Copyable {
  let file: JournalFileName
  /// The position at which the entries end at the latest.
  let limit: Int
  /// The position of the entry that `next` reads.
  private(set) var position: Int
  private let chunk: Int
  private var window = ByteBuffer()
  /// The number of bytes at the start of the window that are already used.
  private var consumed = 0

  init(file: JournalFileName, position: Int, limit: Int, chunk: Int) {
    self.file = file
    self.position = position
    self.limit = limit
    self.chunk = chunk
  }

  /// Returns the next entry if it is complete, undamaged and has the expected offset, otherwise nil.
  ///
  /// The entry is valid until the next call.
  mutating func next(_ expected: Offset, disk: inout some Disk & ~Copyable) throws(DiskError) -> RecordView? {
    var asked = RecordLayout.entryHeaderSize
    while true {
      let state = window.withUnsafeBytes { RecordView.check(UnsafeRawBufferPointer(rebasing: $0[consumed...])) }
      switch state {
      case .valid(let length):
        let view = RecordView(trusting: window.readPointer + consumed)
        guard view.offset == expected else { return nil }
        consumed += length
        position += length
        return view
      case .damaged: return nil
      case .incomplete:
        if available >= RecordLayout.entryHeaderSize {
          asked = RecordView(trusting: window.readPointer + consumed).length
        }
        guard try fill(asked, disk: &disk) else { return nil }
      }
    }
  }

  private var available: Int { window.count - consumed }

  /// Reads more bytes until the window has `needed` unread bytes. Returns false if the file ends before.
  private mutating func fill(_ needed: Int, disk: inout some Disk & ~Copyable) throws(DiskError) -> Bool {
    guard needed > available, position + needed <= limit else { return false }
    window.removeFirst(consumed)
    consumed = 0
    let count = min(max(chunk, needed - window.count), limit - position - window.count)
    let before = window.count
    try disk.read(file, at: position + before, count: count, into: &window)
    return window.count >= needed
  }
}
