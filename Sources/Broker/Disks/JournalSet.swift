internal import WAL
internal import Hosting
public import Journal

/// A set of journals that submit their writes to the writer thread together and get their results together. Otherwise
/// the thread would wake up for the first of sixteen journals and make a round with only that one.
///
/// It can be used from any thread, but the batches of one journal must be submitted in order.
public final class JournalSet: Sendable {
  private let number: Int
  private let queue: WorkQueue<WriterWork>
  private let listener: JournalListener

  init(number: Int, queue: WorkQueue<WriterWork>, listener: JournalListener) {
    self.number = number
    self.queue = queue
    self.listener = listener
  }

  /// Adds the journal in this directory. The caller chooses its number.
  public func attach(_ directory: DirectoryHandle, as journal: Int) {
    queue.add(CollectionOfOne(.attach(key(journal), directory, listener)))
  }

  /// Returns false after `stop`. The batches are then dropped without a result. `entries` is the number of log entries
  /// in them.
  @discardableResult
  public func submit(_ work: [JournalBatch], entries: Int = 0) -> Bool {
    guard !work.isEmpty else { return true }
    return queue.add(
      work.lazy.map { [number] in .batch(JournalKey(set: number, journal: $0.journal), $0.batch) }, size: entries)
  }

  /// Removes a journal, if it is attached. When all earlier work is done, its files are closed and no log has writes for
  /// it. Then `after` is called on the writer thread. If it gets an error, a log may still have such writes: leave the
  /// files as they are, and call this again later.
  public func detach(_ journal: Int, after: @escaping @Sendable (DiskError?) -> Void) {
    queue.add(CollectionOfOne(.detach(key(journal), after: after)))
  }

  private func key(_ journal: Int) -> JournalKey { JournalKey(set: number, journal: journal) }
}

/// A batch, and the number of its journal.
public struct JournalBatch: Sendable {
  public var journal: Int
  public var batch: DiskBatch

  public init(journal: Int, _ batch: DiskBatch) {
    self.journal = journal
    self.batch = batch
  }
}

/// Receives the results for a set of journals.
final class JournalListener: Sendable {
  let onResults: @Sendable ([DiskBatchResult]) -> Void

  init(_ onResults: @escaping @Sendable ([DiskBatchResult]) -> Void) {
    self.onResults = onResults
  }
}
