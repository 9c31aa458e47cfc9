internal import Core
internal import EdgeKit
internal import Streams

extension StreamRequest {
  /// Calls `then`, unless the position is that of a message which a restore has lost.
  ///
  /// An offset does not name its cluster. A reader that has received lost data would simply continue with the messages
  /// from after the restore, and never learn that its copy differs from the stream.
  func requireRestored(_ position: StreamPosition, of topic: Bytes, _ status: StreamStatus, then: @escaping () -> Void)
  {
    let offset = position.offset
    guard position.part <= status.ownPart, offset > .zero, position != status.end,
      edge.clusterSettings.hasRestore(after: offset, upTo: Offset(.max))
    else { return then() }
    let lost = Problem(
      .gone, "The cluster was restored from a backup that does not have this offset. Start again with offset=-1.")
    if position.part < status.ownPart {
      // A fork that the backup has is complete. One that was created again can have inherited other messages.
      guard position != status.properties?.origin?.inheritedEnd,
        edge.clusterSettings.hasRestore(after: offset, upTo: status.start)
      else { return then() }
      let search = PositionSearch(for: position, in: status)
      let scanner = StreamScanner(self, status, topic, from: .start)
      return scanner.run(into: search) { [unowned self] in
        if search.last == position { then() } else { respond(scanner.hasGap ? StreamRequest.gapProblem : lost) }
      }
    }
    guard position < status.end, !edge.clusterSettings.hasRestore(after: offset, upTo: status.start) else {
      return respond(lost)
    }
    let next = NextRecord()
    let scanner = StreamScanner(self, status, topic, from: position)
    scanner.run(into: next) { [unowned self] in
      if scanner.hasGap { return respond(StreamRequest.gapProblem) }
      // If the stream had this position, its first message after the restore would point back to it, or to a later one.
      guard let found = next.found, found.previous < offset,
        edge.clusterSettings.hasRestore(after: offset, upTo: found.offset)
      else { return then() }
      respond(lost)
    }
  }
}

private final class NextRecord: StreamSink {
  private(set) var found: (offset: Offset, previous: Offset)?

  var wantedBytes: Int { found == nil ? 1 : 0 }

  func add(_ record: RecordView) { found = (record.offset, record.previous) }
}

/// Reads a stream up to its first message at or after a position.
private final class PositionSearch: StreamSink {
  private static let pageBytes = 256 << 10

  private let wanted: StreamPosition
  private let status: StreamStatus
  private(set) var last = StreamPosition.start

  init(for wanted: StreamPosition, in status: StreamStatus) {
    self.wanted = wanted
    self.status = status
  }

  var wantedBytes: Int { last < wanted ? Self.pageBytes : 0 }

  func add(_ record: RecordView) {
    if !record.flags.contains(.noMessage) { last = status.position(of: record, StreamChange(record)) }
  }
}
