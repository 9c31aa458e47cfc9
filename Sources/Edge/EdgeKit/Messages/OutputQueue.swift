public import Core

/// The unsent output of one connection: responses, and the messages that a reader sends while it catches up.
///
/// `sharedSegments` are sent first, then `own`. Shared segments refer to bytes that several clients receive, without
/// copying them: a retained message, or the rest of a message that the socket accepted only partly.
public struct OutputQueue: ~Copyable {
  /// The memory that a buffer keeps for its next use.
  public static let keptCapacity = 4096
  /// The memory that an event loop keeps for the next large output.
  package static let largestSpare = 1 << 20

  package struct SharedSegment {
    package var start: UnsafeRawPointer
    package var count: Int
    package var owner: Owner

    /// What keeps the bytes in memory.
    package enum Owner {
      case arena(EventFormat, chunk: Int)
      case body(SharedBody)
      /// Output of this connection alone that was queued before a shared body, and must be sent before it.
      case own(Bytes)
    }

    package init(start: UnsafeRawPointer, count: Int, owner: Owner) {
      self.start = start
      self.count = count
      self.owner = owner
    }

    init(_ body: SharedBody) {
      start = body.bytes.readPointer
      count = body.bytes.count
      owner = .body(body)
    }

    init(own bytes: Bytes) {
      start = bytes.readPointer
      count = bytes.count
      owner = .own(bytes)
    }
  }

  package var sharedSegments: [SharedSegment] = []
  /// Where a protocol writes.
  public var own = ByteBuffer()
  package var sent = 0
  /// Only for a protocol that `encodesOutput`: how many bytes at the start of `own` are ready to be sent.
  public var encodedCount = 0

  public var isEmpty: Bool { own.count == sent && sharedSegments.isEmpty }
  public var pendingBytes: Int {
    var total = own.count - sent
    for rest in sharedSegments { total += rest.count }
    return total
  }

  /// The memory that no other client shares. A buffer up to `largestSpare` may be the event loop's recycled one, so it
  /// counts by its contents instead of its capacity.
  package var ownBytes: Int {
    var total = own.capacity > Self.largestSpare ? own.capacity : own.count
    for segment in sharedSegments { if case .own(let bytes) = segment.owner { total += bytes.count } }
    return total
  }

  /// Queues a body after everything that is already queued.
  public mutating func append(_ body: SharedBody) {
    if own.count > sent {
      own.removeFirst(sent)
      var before = ByteBuffer()
      swap(&before, &own)
      sharedSegments.append(SharedSegment(own: before.freeze().compacted))
    } else {
      own.removeAll()
    }
    sent = 0
    guard body.bytes.count > 0 else { return }
    body.receivers += 1
    sharedSegments.append(SharedSegment(body))
  }

  /// Moves the unsent bytes to the front once most of the buffer has been sent. A buffer that is filled as fast as it
  /// drains would otherwise keep everything it ever sent.
  package mutating func compact() {
    guard sent > Self.keptCapacity, sent > own.count / 2 else { return }
    own.removeFirst(sent)
    encodedCount = max(0, encodedCount - sent)
    sent = 0
  }
}

/// A body that several clients receive from the same memory, each at its own speed. It is confined to its event loop.
public final class SharedBody {
  /// Copying a smaller body costs less than sharing it.
  public static var minimumBytes: Int { 4096 }

  public let bytes: Bytes
  /// How many clients have it in their output.
  package var receivers = 0

  public init(_ bytes: Bytes) { self.bytes = bytes }
}
