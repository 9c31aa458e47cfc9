public import Hosting

extension TCPListener: Listener {
  /// The number of bytes that are read from a rejected connection before it is closed. Closing with unread bytes would
  /// reset the connection, and the peer might lose the response.
  private static let maximumDrainedBytes = 16 * 1024

  public func openReserve() -> FileDescriptor? { SystemCalls.openReserve() }

  public func close(_ descriptor: FileDescriptor) { descriptor.close() }

  public func reject(_ connection: FileDescriptor, sending response: [UInt8]) {
    defer { connection.close() }
    guard !response.isEmpty else { return }
    // Errors are ignored, because the connection is closed in any case.
    _ = response.withUnsafeBytes { bytes in
      bytes.baseAddress.map { connection.send($0, count: bytes.count) }
    }
    connection.finishSending()
    withUnsafeTemporaryAllocation(byteCount: TCPListener.maximumDrainedBytes, alignment: 1) { bytes in
      if let start = bytes.baseAddress { _ = connection.receive(into: start, count: bytes.count) }
    }
  }
}
