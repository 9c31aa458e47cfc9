internal import Core
internal import Shard
internal import ShardAPI

extension ReplicaReader {
  /// The page of a scan that has ended, with its gap.
  ///
  /// Messages can go while a scan waits for the disk. What is gone never returns, so the state at the end of the scan
  /// knows of every loss that the scan has passed.
  func page(of scan: LogScan) -> ReadReply.Page {
    let start = scan.cursor ?? scan.pieces.offsetBeforeFirstRecord ?? scan.position
    let hasDeletions = scan.wantsDeletions && scan.cursor != nil
    var found = (pieces: scan.pieces, hidesChange: false)
    if hasDeletions {
      found = store.state.addDeletions(to: scan.pieces, matching: scan.filters, after: start, upTo: scan.position)
    }
    var scanned = ScannedPage(
      filters: scan.filters.filters, after: start, known: scan.known, pieces: found.pieces, upTo: scan.position)
    scanned.namesAllDeletions = hasDeletions && !found.hidesChange
    let gap = store.state.gap(before: scanned, trimmedUpTo: scan.trimmedUpTo)
    guard gap == nil || scan.cursor != nil else {
      // A new reader has no cursor that a gap could begin at. So it only learns its start, and is told with its next
      // page what has gone since it began.
      var page = ReadReply.Page(pieces: [], upTo: start, committed: store.committed)
      page.known = scan.known
      return page
    }
    var page = ReadReply.Page(pieces: found.pieces, upTo: scan.position, committed: store.committed, gap: gap)
    // Only a reader that has not passed the newest loss could get the same gap notice again.
    let passed = gap?.to ?? start
    page.known = passed < store.state.newestLoss ? store.committed : .zero
    page.hidesChange = found.hidesChange
    return page
  }
}
