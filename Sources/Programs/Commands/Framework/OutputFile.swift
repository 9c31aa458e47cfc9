import Configuration
import Core
import Glibc
import Terminal

/// Writes whole files.
enum OutputFile {
  /// Replaces the file at once, so that a running node never reads half of it. Only the owner can read a secret file.
  static func write(_ text: Bytes, to path: String, isSecret: Bool = false) throws(UsageError) {
    let temporary = path + ".new"
    func fail(_ code: Int32) -> UsageError {
      unlink(temporary)
      return UsageError("\(path) cannot be written: \(String(cString: strerror(code)))")
    }
    unlink(temporary)
    let descriptor = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, isSecret ? 0o600 : 0o644)
    guard descriptor >= 0 else { throw fail(errno) }
    let isWritten = text.withUnsafeBytes { Console.write($0, to: descriptor) }
    let code = errno
    close(descriptor)
    guard isWritten else { throw fail(code) }
    guard rename(temporary, path) == 0 else { throw fail(errno) }
  }
}
