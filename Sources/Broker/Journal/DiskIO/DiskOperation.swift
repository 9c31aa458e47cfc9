public import Core

/// An operation that a journal requests in its directory.
///
/// The operations of one journal are performed in the given order. A `sync` can be delayed, so that it covers later
/// batches too, but not past the next `create`, `truncate`, `delete` or `replace` of the same journal. These operations
/// require that everything before them is durable. Those on a file that `isDisposable` neither require nor promise that.
public enum DiskOperation: Hashable, Sendable {
  /// Creates a file of `reserve` zero bytes with a durable directory entry. Without enough space, nothing is created.
  case create(JournalFileName, reserve: Int)
  /// Extends the file to `upTo` bytes. The new bytes are zero, and their space is allocated. Without enough space,
  /// nothing changes.
  case reserve(JournalFileName, upTo: Int)
  case write(JournalFileName, at: Int, Bytes)
  case sync(JournalFileName)
  /// Truncates the file to this length, durably. Afterwards, neither it nor a released file needs the write-ahead log.
  case truncate(JournalFileName, to: Int)
  /// Frees the space beyond this length, now or later. A power cut can bring it back. All writes to the file must have
  /// been completed, and only a `truncate` lets it get further ones.
  case release(JournalFileName, after: Int)
  /// Deletes the file, durably. It is no error if the file does not exist.
  case delete(JournalFileName)
  /// Atomically and durably replaces the content of the file with the header and the body, if it `isReplacedDurably`.
  case replace(JournalFileName, header: Bytes, body: Bytes)

  public var file: JournalFileName {
    switch self {
    case .create(let name, _), .reserve(let name, _), .write(let name, _, _), .sync(let name), .truncate(let name, _),
      .release(let name, _), .delete(let name), .replace(let name, _, _):
      name
    }
  }

  /// Whether the operation can fail because the disk is full, without any effect.
  public var mayRunOutOfSpace: Bool {
    switch self {
    case .create, .reserve, .replace: true
    case .write, .sync, .truncate, .release, .delete: false
    }
  }

  /// Whether everything before the operation must be durable first.
  public var isBarrier: Bool {
    switch self {
    case .create, .truncate, .delete, .replace: !file.isDisposable
    case .reserve, .write, .sync, .release: false
    }
  }

  /// Whether later batches can be performed after the operation has failed with this error.
  public func failsHarmlessly(with error: DiskError) -> Bool {
    mayRunOutOfSpace && (error.kind == .noSpace || error.file?.isDisposable == true)
  }
}

/// Identifies a batch of a journal. Batches are numbered from 1 in the order in which they are submitted.
public struct JournalTicket: Hashable, Comparable, Sendable {
  public var value: UInt64
  public init(_ value: UInt64) { self.value = value }
  public static func < (a: JournalTicket, b: JournalTicket) -> Bool { a.value < b.value }
}

/// Operations that are answered together.
///
/// Call `completed(ticket)` when all operations are performed and all syncs among them are done, otherwise
/// `failed(ticket, error)`.
///
/// If an operation `failsHarmlessly`, the rest of its batch is skipped, and later batches continue. A `shortage` is not
/// reported: the operation and all later ones wait until it has passed. Any other error is final: no later batch of this
/// journal may be performed.
public struct DiskBatch: Sendable {
  public enum Content: Sendable {
    /// A write, and the sync of its file. Nearly every batch is one, so it needs no array.
    case append(JournalFileName, at: Int, Bytes)
    case operations([DiskOperation])
  }

  public var ticket: JournalTicket
  public var content: Content

  public init(ticket: JournalTicket, _ content: Content) {
    self.ticket = ticket
    self.content = content
  }

  public init(ticket: JournalTicket, operations: [DiskOperation]) { self.init(ticket: ticket, .operations(operations)) }

  public var operations: [DiskOperation] {
    get {
      switch content {
      case .append(let file, let position, let bytes): [.write(file, at: position, bytes), .sync(file)]
      case .operations(let operations): operations
      }
    }
    set { content = .operations(newValue) }
  }
}
