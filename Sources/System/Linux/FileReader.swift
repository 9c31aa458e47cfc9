public import Core
public import Disks
internal import Glibc

/// Reads whole files into memory.
public enum FileReader {
  public static func read(_ path: String, atMost limit: Int) throws(FileReadError) -> Bytes {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw FileReadError(reason: String(cString: strerror(errno))) }
    defer { close(descriptor) }
    return try read(descriptor: descriptor, atMost: limit)
  }

  /// Reads an open file to its end.
  public static func read(descriptor: Int32, atMost limit: Int) throws(FileReadError) -> Bytes {
    var buffer = ByteBuffer()
    while buffer.count <= limit {
      let capacity = 16 << 10
      let count = Glibc.read(descriptor, buffer.reserve(capacity), capacity)
      if count < 0 {
        if errno == EINTR { continue }
        throw FileReadError(reason: String(cString: strerror(errno)))
      }
      if count == 0 { return buffer.freeze() }
      buffer.advance(count)
    }
    throw FileReadError(reason: "it is larger than \(limit) bytes")
  }
}
