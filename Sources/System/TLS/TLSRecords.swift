internal import COpenSSL
public import Core

/// The buffers for the encrypted bytes of the current call. All connections of one event loop share this object, so an
/// idle connection needs no buffers.
public final class TLSRecords {
  /// Received bytes that OpenSSL has not taken yet. Empty between calls.
  private(set) var input = UnsafeRawBufferPointer(start: nil, count: 0)
  /// Encrypted bytes for the peer. The caller sends and removes them after each call.
  public var output = ByteBuffer()

  public init() {}

  /// Offers `bytes` to OpenSSL while `body` runs.
  func offer<R>(_ bytes: UnsafeRawBufferPointer, _ body: () -> R) -> R {
    input = bytes
    defer { input = UnsafeRawBufferPointer(start: nil, count: 0) }
    return body()
  }

  fileprivate func take(_ count: Int, into target: UnsafeMutableRawPointer) -> Int {
    let taken = min(count, input.count)
    guard taken > 0, let start = input.baseAddress else { return 0 }
    target.copyMemory(from: start, byteCount: taken)
    input = UnsafeRawBufferPointer(rebasing: input[taken...])
    return taken
  }

  /// A new BIO, as OpenSSL calls its input and output, that reads and writes this object. OpenSSL does not keep the
  /// object alive.
  func makeBIO() -> OpaquePointer {
    guard let bio = BIO_new(RecordBIO.shared.method) else {
      preconditionFailure("OpenSSL has no memory for a connection")
    }
    BIO_set_data(bio, Unmanaged.passUnretained(self).toOpaque())
    BIO_set_init(bio, 1)
    return bio
  }

  fileprivate static func of(_ bio: OpaquePointer?) -> TLSRecords {
    Unmanaged<TLSRecords>.fromOpaque(BIO_get_data(bio)).takeUnretainedValue()
  }
}

/// The functions with which OpenSSL reads and writes records. They never block.
private final class RecordBIO: @unchecked Sendable {
  static let shared = RecordBIO()
  let method: OpaquePointer

  private init() {
    guard let method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "records") else {
      preconditionFailure("OpenSSL has no memory for a BIO method")
    }
    self.method = method
    BIO_meth_set_read(method) { bio, target, count in
      BIO_clear_flags(bio, tidings_bio_retry_flags)
      guard let target, count > 0 else { return 0 }
      let taken = TLSRecords.of(bio).take(Int(count), into: target)
      if taken > 0 { return Int32(taken) }
      BIO_set_flags(bio, BIO_FLAGS_READ | BIO_FLAGS_SHOULD_RETRY)
      return -1
    }
    BIO_meth_set_write(method) { bio, bytes, count in
      BIO_clear_flags(bio, tidings_bio_retry_flags)
      TLSRecords.of(bio).output.append(UnsafeRawBufferPointer(start: bytes, count: Int(count)))
      return count
    }
    // OpenSSL flushes its output after each handshake message. Nothing is buffered here.
    BIO_meth_set_ctrl(method) { _, command, _, _ in command == BIO_CTRL_FLUSH ? 1 : 0 }
  }
}
