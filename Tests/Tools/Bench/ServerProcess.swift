import CLinux
import Core
import Glibc

/// A node that is started for one benchmark, with its own data directory, and removed afterwards.
public struct ServerProcess: Sendable {
  public let processID: Int32
  /// The address that is measured.
  public let address: ServerAddress
  /// The address of `/readyz`.
  private let httpAddress: ServerAddress
  private let dataFolder: String

  private static let readyTimeout: UInt64 = 15_000_000_000
  private static let pollInterval: UInt32 = 20_000
  private static let stopTimeout: UInt64 = 10_000_000_000

  /// Starts a node and waits until it is ready.
  ///
  /// - Parameters:
  ///   - kind: the protocol that is measured.
  ///   - options: more options for `tidings serve`.
  ///   - isPinned: whether the node runs on the first processor and this thread on the second.
  public static func start(_ kind: ServerAddress.Kind, options: [String], isPinned: Bool) throws(BenchError)
    -> ServerProcess
  {
    let port = try freePort()
    let mqtt = kind == .mqtt ? try freePort() : nil
    let folder = try createFolder()
    let words = [
      "tidings", "serve", "--http", "127.0.0.1:\(port)", "--mqtt", mqtt.map { "127.0.0.1:\($0)" } ?? "off", "--cluster",
      "off", "--data", folder + "/data",
      "--log-level", "warning",
    ]
    let process: pid_t
    do throws(BenchError) {
      process = try spawn(words + options, isPinned: isPinned)
    } catch {
      remove(folder)
      throw error
    }
    let pages = ServerAddress(loopbackPort: port, .http)
    let address = mqtt.map { ServerAddress(loopbackPort: $0, .mqtt) } ?? pages
    let child = ServerProcess(processID: process, address: address, httpAddress: pages, dataFolder: folder)
    do throws(BenchError) {
      if isPinned, tidings_pin_thread(1) < 0 { throw BenchError("--pin needs two processors") }
      try child.waitUntilReady()
    } catch {
      child.stop()
      throw error
    }
    return child
  }

  /// Stops the node and removes its data directory.
  public func stop() {
    kill(processID, SIGTERM)
    let end = LoadGenerator.now() + ServerProcess.stopTimeout
    var status: Int32 = 0
    while waitpid(processID, &status, WNOHANG) == 0 {
      if LoadGenerator.now() > end {
        kill(processID, SIGKILL)
        waitpid(processID, &status, 0)
        break
      }
      usleep(ServerProcess.pollInterval)
    }
    ServerProcess.remove(dataFolder)
  }

  private func waitUntilReady() throws(BenchError) {
    let end = LoadGenerator.now() + ServerProcess.readyTimeout
    while LoadGenerator.now() < end {
      var status: Int32 = 0
      if waitpid(processID, &status, WNOHANG) == processID {
        throw BenchError("the node that was started for the benchmark has exited")
      }
      if isReady() { return }
      usleep(ServerProcess.pollInterval)
    }
    throw BenchError(
      "the node that was started for the benchmark was not ready within \(ServerProcess.readyTimeout / 1_000_000_000) s"
    )
  }

  private func isReady() -> Bool {
    let descriptor = socket(httpAddress.family, Int32(SOCK_STREAM.rawValue), 0)
    guard descriptor >= 0 else { return false }
    defer { close(descriptor) }
    var timeout = timeval(tv_sec: 1, tv_usec: 0)
    setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    guard httpAddress.withSockaddr({ connect(descriptor, $0, $1) }) == 0 else { return false }
    let request = Array("GET /readyz HTTP/1.1\r\nHost: \(httpAddress.text)\r\nConnection: close\r\n\r\n".utf8)
    guard tidings_send(descriptor, request, UInt(request.count)) == request.count else { return false }
    var response = [UInt8](repeating: 0, count: 4096)
    let count = tidings_receive(descriptor, &response, UInt(response.count))
    guard count > 0 else { return false }
    return response.withUnsafeBytes { bytes in
      if case .head(let head, _) = ResponseHead.parse(UnsafeRawBufferPointer(rebasing: bytes[..<count])) {
        return head.status == 200
      }
      return false
    }
  }

  private static func createFolder() throws(BenchError) -> String {
    let parent = getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp"
    var template = Array("\(parent)/tidings-bench-XXXXXX".utf8CString)
    guard mkdtemp(&template) != nil else {
      throw BenchError("cannot create a folder in \(parent): \(String(cString: strerror(errno)))")
    }
    return String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
  }

  /// Returns a port that is currently free.
  private static func freePort() throws(BenchError) -> UInt16 {
    let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
    guard descriptor >= 0 else { throw BenchError("cannot create a socket: \(String(cString: strerror(errno)))") }
    defer { close(descriptor) }
    var address = ServerAddress.loopback(port: 0, host: 0x7f00_0001)
    var length = socklen_t(MemoryLayout<sockaddr_in>.size)
    let failure = withUnsafeMutablePointer(to: &address) { pointer in
      pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
        bind(descriptor, $0, length) | getsockname(descriptor, $0, &length)
      }
    }
    guard failure == 0 else { throw BenchError("cannot get a free port: \(String(cString: strerror(errno)))") }
    return UInt16(bigEndian: address.sin_port)
  }

  private static func remove(_ folder: String) {
    // Errors are ignored: the folder is in the directory for temporary files.
    guard let stream = opendir(folder) else { return }
    while let entry = readdir(stream) {
      let name = withUnsafeBytes(of: entry.pointee.d_name) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
      if name == "." || name == ".." { continue }
      let path = "\(folder)/\(name)"
      if unlink(path) != 0 { remove(path) }
    }
    closedir(stream)
    rmdir(folder)
  }
}
