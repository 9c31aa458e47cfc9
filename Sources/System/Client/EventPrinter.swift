internal import Core
internal import Glibc
internal import JSON

/// Prints the events of a subscription, one per line: either the payload or the whole event.
public final class EventPrinter: EventSink {
  public enum Style: Sendable {
    /// Only the payload: strings as text, binary data as bytes, other values as JSON.
    case payload
    /// The whole event as JSON. A gap notice is printed as `{"gap":{…}}`.
    case json
  }

  /// The size at which the buffer is written, even if more events are available.
  static let flushSize = 256 << 10

  private let style: Style
  private let output: Int32
  private let onNotice: (String) -> Void
  private var buffer = ByteBuffer()

  /// Creates a printer that writes to the descriptor `output` (default: standard output) and does not close it.
  public init(style: Style, output: Int32 = 1, onNotice: @escaping (String) -> Void) {
    self.style = style
    self.output = output
    self.onNotice = onNotice
  }

  public func writeEvent(_ json: UnsafeRawBufferPointer) throws(ClientError) {
    switch style {
    case .json: buffer.append(compacting: json.bytes)
    case .payload:
      do throws(JSONError) {
        try EventPayload.append(of: json.bytes, into: &buffer)
      } catch {
        throw .malformedResponse("an event is not valid: \(error)")
      }
    }
    buffer.append(UInt8(ascii: "\n"))
    if buffer.count >= EventPrinter.flushSize { try flush() }
  }

  public func writeGap(_ json: UnsafeRawBufferPointer) throws(ClientError) {
    onNotice(GapNotice.text(json.bytes))
    guard style == .json else { return }
    buffer.append("{\"gap\":")
    buffer.append(compacting: json.bytes)
    buffer.append("}\n")
  }

  public func writeClosed(_ json: UnsafeRawBufferPointer) throws(ClientError) { if style == .json { try writeEvent(json) } }

  public func flush() throws(ClientError) {
    guard !buffer.isEmpty else { return }
    let isWritten = buffer.withUnsafeBytes { Descriptor.writeAll($0, to: output) }
    guard isWritten else { throw .output(reason: systemErrorMessage(errno)) }
    buffer.removeAll()
  }

  public func showNotice(_ text: String) { onNotice(text) }
}
