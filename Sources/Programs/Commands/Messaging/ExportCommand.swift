import Configuration
import Core
import Disks
import Glibc
import Journal
import Linux
import Replica
import Terminal

/// `tidings export`: prints the messages in a data directory. It needs no running node and does not change the
/// directory.
enum ExportCommand {
  static let description = CommandDescription(
    name: "tidings export", synopsis: "--data DIR [OPTION…] [FILTER…]",
    summary: "Print the messages in a stopped node's data directory, one JSON event per line.",
    options: [
      OptionDescription("data", "DIR", "the data directory, or a copy of it; it is not changed"),
      OptionDescription("shard", "N", default: "all", "export only this shard"),
      OptionDescription("from", "OFFSET", default: "the first", "with --shard: start at this offset"),
      OptionDescription(switch: "json", "print JSON, which this command always does"),
    ],
    operands: 0...1024,
    notes: [
      "Use this command to rescue messages that no running broker has: from a diverged shard, or from a damaged disk. For a cluster that has "
        + "lost most of its brokers, use 'tidings restore'. Data that cannot be read is reported on standard error; the rest is exported, and the exit code is 1.",
      "'tidings pub --events' publishes the lines again, without duplicates. Expired messages, consumers and sessions are not exported.",
    ],
    examples: [
      "tidings export --data broker-2 --shard 9 --from 1042 >rescued.ndjson", "tidings export --data copy 'orders/#'",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    guard let path = arguments.text("data") else { throw UsageError("--data is missing", hint: "add --data DIR") }
    let chosen = try arguments.number("shard", in: 0...Int(UInt16.max)).map { ShardID($0) }
    let from = try arguments.number("from", in: 0...Int.max).map { Offset(UInt64($0)) }
    guard from == nil || chosen != nil else {
      throw UsageError("--from needs --shard", hint: "an offset belongs to one shard: add --shard N")
    }
    let filters = try (arguments.operands.isEmpty ? ["#"] : arguments.operands).map { text in
      do throws(TopicError) { return try Filter(text) } catch { throw UsageError("'\(text)': \(error)") }
    }
    let directory = try OfflineDirectory(path: path, in: LinuxFiles())
    let shards = try directory.shards()
    if let chosen, !shards.contains(chosen) {
      throw UsageError(
        "there is no shard \(chosen) in \(path)",
        hint: "the shards are \(shards.map(\.description).joined(separator: " "))")
    }
    for log in directory.damagedLogs {
      Console.printNotice(
        "tidings: \(log) is damaged: its readable part is exported, but the newest messages of every shard may be missing"
      )
    }
    var export = MessageExport(cluster: directory.state?.cluster?.description ?? "unknown", filters: filters)
    for shard in chosen.map({ [$0] }) ?? shards { try export.print(shard, of: directory, from: from ?? .zero) }
    export.finish()
    return export.isWhole && directory.damagedLogs.isEmpty ? ExitCode.ok : ExitCode.failed
  }
}

/// Prints the messages of one data directory and counts what is left out.
private struct MessageExport: ~Copyable {
  /// The size at which the buffer is written.
  private static let flushSize = 64 << 10

  private let encoder: EventLineEncoder
  private let filters: [Filter]
  private var buffer = ByteBuffer()
  private var expired = 0
  private(set) var isWhole = true

  init(cluster: String, filters: [Filter]) {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    encoder = EventLineEncoder(
      cluster: cluster, now: WallTime(milliseconds: Int64(now.tv_sec) * 1000 + Int64(now.tv_nsec) / 1_000_000))
    self.filters = filters
  }

  mutating func print(_ shard: ShardID, of directory: OfflineDirectory, from: Offset) throws {
    var disk = try directory.disk(of: shard)
    var salvage = try LogSalvage(disk: &disk)
    var deleted = DeletedMessages(salvage.snapshot)
    var newest = salvage
    newest.skip(to: salvage.snapshot?.offset ?? .zero)
    let shards = try directory.shards()
    while let item = try newest.next(disk: &disk) {
      if case .entries(let entries) = item { deleted.add(entries, shards: shards) }
    }
    // Current values whose messages are no longer in the log.
    var values = salvage.snapshot.flatMap { SnapshotCurrentValues.read($0, matching: filters) } ?? []
    func removeValues(through offset: Offset) -> [Bytes] {
      let count =
        values.firstIndex {
          $0.withUnsafeBytes { RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).offset > offset }
        } ?? values.count
      defer { values.removeFirst(count) }
      return Array(values.prefix(count))
    }
    if let first = salvage.first {
      for value in removeValues(through: Offset(first.value - 1)) { print(value, shard, from: from, except: deleted) }
    }
    while let item = try salvage.next(disk: &disk) {
      switch item {
      case .entries(let entries):
        print(entries, shard, from: from, except: deleted)
        let last = entries.withUnsafeBytes { memory in
          RecordSequence(trusting: memory).reduce(Offset.zero) { $1.lastOffset }
        }
        _ = removeValues(through: last)
      case .lost(let first, let last):
        for value in removeValues(through: last) { print(value, shard, from: from, except: deleted) }
        guard last >= from else { continue }
        isWhole = false
        Console.printNotice("tidings: shard \(shard): offsets \(first) to \(last) cannot be read")
      }
    }
  }

  private mutating func print(_ records: Bytes, _ shard: ShardID, from: Offset, except deleted: DeletedMessages) {
    records.withUnsafeBytes { memory in
      for record in RecordSequence(trusting: memory)
      where record.kind == .record && !record.isSilent && record.offset >= from {
        guard !deleted.contains(record), filters.contains(where: { $0.matches(record.topic) }) else { continue }
        switch encoder.append(record, shard, into: &buffer) {
        case nil, .internalRecord: break
        case .expired: expired += 1
        }
        if buffer.count >= Self.flushSize { flush() }
      }
    }
  }

  private mutating func flush() {
    // The reader has closed the pipe, as `| head` does.
    if !buffer.withUnsafeBytes({ Console.print(payload: $0) }) { exit(ExitCode.ok) }
    buffer.removeAll()
  }

  mutating func finish() {
    flush()
    if expired > 0 { Console.printNotice("tidings: \(expired) expired messages were left out") }
  }
}
