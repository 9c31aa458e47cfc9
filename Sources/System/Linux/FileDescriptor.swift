public import Core
public import Glibc
public import Hosting

extension FileDescriptor {
  /// Closes the file. The poller stops watching it automatically.
  public func close() { SystemCalls.close(self) }

  /// Receives at most `count` bytes.
  public func receive(into bytes: UnsafeMutableRawPointer, count: Int) -> IOResult {
    SystemCalls.receive(self, bytes, count)
  }

  /// Receives at most `count` bytes and appends them to the buffer.
  public func receive(into buffer: inout ByteBuffer, atMost count: Int) -> IOResult {
    let result = SystemCalls.receive(self, buffer.reserve(count), count)
    if case .bytes(let received) = result { buffer.advance(received) }
    return result
  }

  /// Sends as many of the bytes as the kernel accepts.
  public func send(_ bytes: UnsafeRawPointer, count: Int) -> IOResult {
    SystemCalls.send(self, bytes, count)
  }

  /// Sends as many bytes of these parts as the kernel accepts, in one system call.
  public func send(_ parts: UnsafePointer<OutputPart>, count: Int) -> IOResult {
    UnsafeRawPointer(parts).withMemoryRebound(to: iovec.self, capacity: count) { SystemCalls.send(self, $0, count) }
  }

  /// Sends as many bytes of these parts as the kernel accepts, in one system call.
  public func send(parts: UnsafePointer<iovec>, count: Int) -> IOResult {
    SystemCalls.send(self, parts, count)
  }

  /// The number of sent bytes that the peer has not acknowledged yet.
  public var unacknowledgedBytes: Int { SystemCalls.unacknowledgedBytes(self) }

  /// The memory that the kernel uses for the queues of the socket, in both directions.
  public var bufferedBytes: Int { SystemCalls.bufferedBytes(self) }

  /// Makes the next `close` reset the connection. The kernel then discards unacknowledged bytes instead of sending them
  /// again.
  public func resetOnClose() { SystemCalls.resetOnClose(self) }

  /// Closes the sending direction. The peer can read everything that was sent and then receives the end of the stream.
  public func finishSending() { SystemCalls.finishSending(self) }
}
