internal import Core
internal import TLS

/// The encryption of one connection. It has no socket.
final class SocketEncryption {
  private let server: ServerURL
  private let records = TLSRecords()
  private let connection: TLSConnection

  init(_ server: ServerURL) throws(TLSError) {
    self.server = server
    connection = TLSConnection(try TLSClientContext(trusting: server.trustedAuthorities), to: server.host, records)
  }

  var isEstablished: Bool { connection.isEstablished }

  /// Returns and removes the bytes for the node. There can be some after every other call.
  func takeOutput() -> ByteBuffer {
    var output = ByteBuffer()
    swap(&output, &records.output)
    return output
  }

  func encrypt(_ bytes: UnsafeRawBufferPointer) -> Bool { connection.send(bytes) }

  /// Returns false if the node sends nothing more.
  func decrypt(_ bytes: RawSpan, into buffer: inout ByteBuffer) throws(ClientError) -> Bool {
    let space = bytes.byteCount + TLSConnection.maximumRecord
    let target = UnsafeMutableRawBufferPointer(start: buffer.reserve(space), count: space)
    let (count, end) = bytes.withUnsafeBytes { connection.receive($0, into: target) }
    buffer.advance(count)
    switch end {
    case .open: return true
    case .ended: return false
    case .failed(let error): throw .notSecure(address: server.authority, reason: error.description)
    }
  }
}
