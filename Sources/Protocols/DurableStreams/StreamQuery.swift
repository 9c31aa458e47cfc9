internal import Core
internal import EdgeKit
internal import HTTP
internal import ShardAPI
internal import Streams

/// The parameters of a read or a deletion.
struct StreamQuery {
  enum Start {
    case beginning
    case end
    case position(StreamPosition)
  }

  enum Mode {
    case available
    case longPoll
    case events
    /// One response with the data itself, which ends when the stream is closed.
    case content
  }

  var start = Start.beginning
  var mode = Mode.available
  /// The cursor that the client has received last.
  var cursor: UInt64?
  /// How long a long-poll waits.
  var wait = StreamQuery.defaultWait
  /// Whether a deletion frees the name of the stream although it has forks.
  var isForced = false
  var problem: Problem?

  static let defaultWait = TimeSpan.seconds(4)
  static let maximumWaitSeconds = 60

  init(_ query: Range<Int>?, _ span: RawSpan) {
    var pairs = HTTPQuery(query)
    var hasStart = false
    while let pair = pairs.next(in: span) {
      var value = ByteBuffer()
      guard pair.decodeValue(in: span, into: &value) else {
        problem = Problem(.badRequest, "The query has invalid percent-encoding.")
        return
      }
      let text = value.freeze().text
      if pair.isNamed("offset", in: span) {
        guard !hasStart, let start = Start(text) else {
          problem = Problem(
            .badRequest, "offset must be used once, and be -1, now, or an offset that this server has returned.")
          return
        }
        hasStart = true
        self.start = start
      } else if pair.isNamed("live", in: span) {
        switch text {
        case "long-poll": mode = .longPoll
        case "sse": mode = .events
        case "stream": mode = .content
        default: problem = Problem(.badRequest, "live must be long-poll, sse or stream.")
        }
      } else if pair.isNamed("cursor", in: span) {
        cursor = UInt64(text)
      } else if pair.isNamed("force", in: span) {
        isForced = text == "true"
      } else if pair.isNamed("timeout", in: span) {
        guard let seconds = Int(text), (1...StreamQuery.maximumWaitSeconds).contains(seconds) else {
          problem = Problem(.badRequest, "timeout must be 1 to \(StreamQuery.maximumWaitSeconds) seconds.")
          return
        }
        wait = .seconds(seconds)
      }
    }
    if mode != .available, mode != .content, !hasStart {
      problem = Problem(.badRequest, "live requires an offset. Use offset=-1 to start at the beginning.")
    }
  }
}

extension StreamQuery.Start {
  fileprivate init?(_ text: String) {
    switch text {
    case "-1": self = .beginning
    case "now": self = .end
    default:
      guard let position = StreamPosition(text) else { return nil }
      self = .position(position)
    }
  }
}

/// Computes `Stream-Cursor`, which lets caches and CDNs collapse the requests of clients that wait for the same data.
/// The cursor counts intervals of time, and increases with each request of a client, so that no client gets the same
/// cached answer forever.
///
/// The protocol suggests intervals of 20 seconds, plus a random step for a client that already has the current cursor.
/// Clients that started at different times would then never share a URL again. With intervals of 20 ms, no client gets
/// ahead of the clock, so clients that receive the same message continue with the same URL.
enum StreamCursor {
  private static let intervalMilliseconds: Int64 = 20
  /// 9 October 2024
  private static let epoch: Int64 = 1_728_432_000_000

  static func next(after last: UInt64?, _ edge: EdgeContext) -> UInt64 {
    let current = UInt64(max(0, edge.wallTime.milliseconds - epoch) / intervalMilliseconds)
    guard let last, last >= current, last < StreamLimits.largestNumber else { return current }
    return last + 1
  }
}
