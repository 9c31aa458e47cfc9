internal import Core
internal import Glibc

/// Stores a subscriber's cursor in a file, so that the next run resumes there.
///
/// A new cursor is written to a second file, which then replaces the first. If the process is killed, the file
/// therefore has either the old or the new cursor. The file is not synced: after a power failure it may have an older
/// cursor, which repeats events but misses none.
public struct CursorFile: Sendable {
  public let path: String

  public init(path: String) { self.path = path }

  /// The length of the longest cursor, including the end of the line.
  static let maximumSize = Cursor.maximumLength + 1

  /// Returns the stored cursor, or nil if the file does not exist or is empty.
  public func read() throws(ClientError) -> String? {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else {
      if errno == ENOENT { return nil }
      throw systemError()
    }
    defer { close(descriptor) }
    var text = ByteBuffer()
    while text.count <= CursorFile.maximumSize {
      let count = Glibc.read(descriptor, text.reserve(CursorFile.maximumSize), CursorFile.maximumSize)
      if count > 0 {
        text.advance(count)
      } else if count == 0 {
        break
      } else if errno != EINTR {
        throw systemError()
      }
    }
    var end = text.count
    while end > 0, text.bytes.byte(at: end - 1) <= 0x20 { end -= 1 }
    guard end > 0 else { return nil }
    let cursor = text.bytes.text(0..<end)
    do throws(CursorError) {
      _ = try Cursor(parsing: cursor)
    } catch {
      throw .file(path: path, reason: "the file does not contain a cursor: \(error)")
    }
    return cursor
  }

  public func write(_ cursor: String) throws(ClientError) {
    let fresh = path + ".new"
    let descriptor = open(fresh, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o644)
    guard descriptor >= 0 else { throw systemError() }
    var text = ByteBuffer()
    text.append(text: cursor)
    text.append(UInt8(ascii: "\n"))
    let isWritten = text.withUnsafeBytes { Descriptor.writeAll($0, to: descriptor) }
    let number = errno
    close(descriptor)
    guard isWritten else { throw .file(path: path, reason: systemErrorMessage(number)) }
    guard rename(fresh, path) == 0 else { throw systemError() }
  }

  private func systemError() -> ClientError { .file(path: path, reason: systemErrorMessage(errno)) }
}

enum Descriptor {
  /// Writes all bytes, waiting if necessary. Returns false on failure and leaves the reason in `errno`.
  static func writeAll(_ bytes: UnsafeRawBufferPointer, to descriptor: Int32) -> Bool {
    var written = 0
    while written < bytes.count {
      let part = UnsafeRawBufferPointer(rebasing: bytes[written...])
      let count = write(descriptor, part.baseAddress, part.count)
      if count >= 0 {
        written += count
      } else if errno == EAGAIN {
        var entry = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        poll(&entry, 1, -1)
      } else if errno != EINTR {
        return false
      }
    }
    return true
  }
}
