internal import Core
internal import Glibc
internal import JSON

/// Prints the events of a subscription, one per line: either the payload or the whole event.
public final class EventPrinter: EventSink {
  public enum Style: Sendable {
    /// Only the payload: strings as text, binary data as bytes, other values as JSON.
    case payload
    /// The topic, a space and the payload.
    case topicAndPayload
    /// The whole event as JSON. A gap notice is printed as `{"gap":{…}}`.
    case json
  }

  public enum Destination: Equatable, Sendable {
    /// A file or a pipe, which gets payloads exactly as they were published.
    case program
    /// The control characters of payloads are escaped, except for line breaks and tabs.
    case terminal(hasColour: Bool)
  }

  /// The size at which the buffer is written, even if more events are available.
  static let flushSize = 256 << 10

  private let style: Style
  private let destination: Destination
  private let output: Int32
  private let onNotice: (String) -> Void
  private var buffer = ByteBuffer()

  /// Creates a printer that writes to the descriptor `output` (default: standard output) and does not close it.
  public init(
    style: Style, for destination: Destination = .program, output: Int32 = 1, onNotice: @escaping (String) -> Void
  ) {
    self.style = style
    self.destination = destination
    self.output = output
    self.onNotice = onNotice
  }

  public func writeEvent(_ json: UnsafeRawBufferPointer) throws(ClientError) {
    do throws(JSONError) {
      if style == .topicAndPayload {
        let topic = TerminalText(try EventPayload.topic(of: json.bytes), .cyan)
        buffer.append(text: topic.rendered(withColour: destination == .terminal(hasColour: true)) + " ")
      }
      if destination == .program {
        try EventPrinter.append(json, as: style, to: &buffer)
      } else {
        var raw = ByteBuffer()
        try EventPrinter.append(json, as: style, to: &raw)
        buffer.append(text: TerminalText(lines: raw.freeze().text).plain)
      }
    } catch {
      throw .malformedResponse("an event is not valid: \(error)")
    }
    buffer.append(UInt8(ascii: "\n"))
    if buffer.count >= EventPrinter.flushSize { try flush() }
  }

  private static func append(_ event: UnsafeRawBufferPointer, as style: Style, to buffer: inout ByteBuffer)
    throws(JSONError)
  {
    if style == .json {
      buffer.append(compacting: event.bytes)
    } else {
      try EventPayload.append(of: event.bytes, into: &buffer)
    }
  }

  public func writeGap(_ json: UnsafeRawBufferPointer) throws(ClientError) {
    onNotice(GapNotice.text(json.bytes))
    guard style == .json else { return }
    var event = ByteBuffer()
    event.appendObject { $0.value("gap") { $0.append(compacting: json.bytes) } }
    buffer.append(text: TerminalText(event.freeze().text).plain + "\n")
  }

  public func writeClosed(_ json: UnsafeRawBufferPointer) throws(ClientError) {
    if style == .json { try writeEvent(json) }
  }

  public func flush() throws(ClientError) {
    guard !buffer.isEmpty else { return }
    let isWritten = buffer.withUnsafeBytes { Descriptor.writeAll($0, to: output) }
    guard isWritten else { throw .output(reason: systemErrorMessage(errno)) }
    buffer.removeAll()
  }

  public func showNotice(_ text: String) { onNotice(text) }
}
